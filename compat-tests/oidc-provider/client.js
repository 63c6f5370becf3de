// npm's oidc-provider as a company's provider, for the stories of logins. It logs the path of each request.
//
// Its argument is JSON: `folder` has provider.pem, and keeps the signing keys under the name `keys`. It serves HTTPS on `port`,
// and the same without TLS on `plain_port`. `callback` is the web page's address.

import { generateKeyPairSync, verify } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import Provider, { interactionPolicy } from "oidc-provider";

const task = JSON.parse(process.argv[2]);
const SECRET = "client-secret";
const SCOPE = "kafka";
const ALGORITHMS = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/** The clients with credentials, and what is particular to their tokens. A token's subject is its client's id. */
const SERVICES = {
  billing: {},
  root: {},
  brief: { accessTokenTTL: 6 },
  expired: { accessTokenTTL: 1 },
  payroll: { audience: "payroll" },
  ...Object.fromEntries(ALGORITHMS.map((alg) => [alg, { jwt: { sign: { alg } } }])),
};

function signingKeys() {
  const file = `${task.folder}/${task.keys}.json`;
  if (!existsSync(file)) {
    const kinds = [["rsa", { modulusLength: 2048 }], ["ec", { namedCurve: "P-256" }], ["ec", { namedCurve: "P-384" }], ["ed25519"]];
    writeFileSync(file, JSON.stringify(kinds.map((kind) => generateKeyPairSync(...kind).privateKey.export({ format: "jwk" }))));
  }
  return JSON.parse(readFileSync(file, "utf8"));
}

// Every sign-in asks for the name.
const policy = interactionPolicy.base();
policy.get("login").checks.add(new interactionPolicy.Check("always", "", (context) => !context.oidc.result?.login));

const service = { client_secret: SECRET, grant_types: ["client_credentials"], response_types: [], redirect_uris: [] };
const provider = new Provider(`https://127.0.0.1:${task.port}`, {
  jwks: { keys: signingKeys() },
  cookies: { keys: [SECRET] },
  clients: [
    ...Object.keys(SERVICES).map((id) => ({ ...service, client_id: id })),
    { client_id: "page", client_secret: "page: 100% +secret", redirect_uris: [task.callback] },
  ],
  interactions: { policy },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
  ttl: {
    IdToken: (_, token) => (token.available.sub === "visitor" ? 8 : 600),
    ClientCredentials: (_, token) => token.resourceServer.accessTokenTTL,
  },
  // Its own pages would load a font from the internet.
  renderError: (context, error) => {
    context.body = error;
  },
  features: {
    devInteractions: { enabled: false },
    rpInitiatedLogout: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: (_, client) => (client.clientId in SERVICES ? "urn:example:api" : undefined),
      getResourceServerInfo: (_, __, client) => ({
        scope: SCOPE,
        audience: "waybill",
        accessTokenFormat: "jwt",
        accessTokenTTL: 600,
        ...SERVICES[client.clientId],
      }),
    },
  },
});

/** The provider's sign-in page, which believes any name. */
async function interact(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  if (request.method === "GET") {
    response.setHeader("content-type", "text/html");
    const again = `<a href="/auth?${new URLSearchParams(params)}">Begin again</a>`;
    return response.end(`<form method="post"><label>Name <input name="name"></label><button>Go on</button></form>${again}`);
  }
  const accountId = new URLSearchParams(await text(request)).get("name");
  if (!accountId) return provider.interactionFinished(request, response, { error: "access_denied" });
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
}

/** The provider's answer to a client's credentials. */
async function tokenOf(client) {
  const response = await fetch(`http://127.0.0.1:${task.plain_port}/token`, {
    method: "POST",
    headers: { authorization: `Basic ${btoa(`${client}:${SECRET}`)}` },
    body: new URLSearchParams({ grant_type: "client_credentials", scope: SCOPE }),
  });
  return response.text();
}

/** librdkafka's tests also ask with a signed assertion (RFC 7523), and as they would ask Azure. The provider has neither. */
async function isGranted(request, query) {
  if (request.method === "GET") return ["api-version", "resource", "client_id"].every((name) => query.has(name));
  const form = new URLSearchParams(await text(request));
  if (form.get("scope") !== SCOPE) return false;
  if (!form.has("assertion")) return request.headers.authorization === `Basic ${btoa(`billing:${SECRET}`)}`;
  const [header, claims, signature] = form.get("assertion").split(".");
  const key = readFileSync(`${task.folder}/assertion.pem`);
  const isSigned = verify("sha256", Buffer.from(`${header}.${claims}`), key, Buffer.from(signature, "base64url"));
  return isSigned && JSON.parse(Buffer.from(header, "base64url").toString()).alg === "RS256";
}

const own = provider.callback();

async function serve(request, response) {
  const url = new URL(request.url, provider.issuer);
  const [, route, client] = url.pathname.split("/");
  console.log(url.pathname);
  if (route === "interaction") return interact(request, response);
  if (route !== "token-of" && route !== "librdkafka") return own(request, response);
  if (route === "librdkafka" && !(await isGranted(request, url.searchParams))) return response.writeHead(400).end();
  const token = await tokenOf(client);
  if (client === "expired") await sleep(1100);
  response.setHeader("content-type", "application/json");
  return response.end(token);
}

const pem = readFileSync(`${task.folder}/provider.pem`);
https.createServer({ key: pem, cert: pem }, serve).listen(task.port, "127.0.0.1", () => {
  http.createServer(serve).listen(task.plain_port, "127.0.0.1");
});
