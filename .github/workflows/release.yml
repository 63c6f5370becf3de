# A tag such as v0.5.0 gives a draft release with the Debian package, the archive, the image and the Helm chart.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  advisories:
    uses: ./.github/workflows/advisories.yml

  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with Cargo.toml
        run: |
          package=$(cargo pkgid --package waybill)
          version=${package##*[#@]}
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::The tag must be v$version"; exit 1; }
      # The binary needs a C library as new as the one it was built with, and the runner's is too new for Debian 12.
      - name: Build on Debian 12
        run: >-
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/source" --workdir /source rust:1.100-bookworm
          cargo build --profile dist --locked --package waybill --bin waybill
      - name: Check that glibc 2.34 is enough, as the manual says
        run: |
          needed=$(objdump -T target/dist/waybill | grep -o 'GLIBC_[0-9.]*' | sort -V | tail -1)
          [ "$(printf '%s\n' "$needed" GLIBC_2.34 | sort -V | tail -1)" = GLIBC_2.34 ] || { echo "::error::It needs $needed"; exit 1; }
      - run: docker/package --binary target/dist/waybill
      - run: helm package docker/chart --destination target/package
      - run: sha256sum -- waybill* >SHA256SUMS
        working-directory: target/package
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/package
          if-no-files-found: error

  # Apart from the build, so that no dependency's code runs with a token that can write.
  draft:
    needs: [advisories, ci, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Waybill ${GITHUB_REF_NAME#v}" waybill* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
