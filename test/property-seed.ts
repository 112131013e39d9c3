import fc from 'fast-check'

// Vitest runs this before each file of the unit and fuzz suites. KEYMESH_FUZZ selects random seeds,
// and KEYMESH_FUZZ_SEED replays a reported one.
const { KEYMESH_FUZZ, KEYMESH_FUZZ_SEED } = process.env

/** A fixed seed, so that `npm test` fails only because of a change in the code. */
const SEED = 20_260_801

if (KEYMESH_FUZZ_SEED !== undefined) fc.configureGlobal({ seed: Number(KEYMESH_FUZZ_SEED) })
else if (KEYMESH_FUZZ === undefined) fc.configureGlobal({ seed: SEED })
