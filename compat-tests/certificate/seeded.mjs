// Random numbers for the checker's tests.

/**
 * The same numbers below a limit in every run.
 * @param {number} state
 */
export function seeded(state) {
  return (/** @type {number} */ limit) => {
    state = (state * 48271) % 0x7fff_ffff;
    return state % limit;
  };
}
