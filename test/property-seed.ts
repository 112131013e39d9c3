import * as fc from 'fast-check'

// Vitest runs this before each file of the projects `modules`. TEST_FUZZ selects random seeds,
// and TEST_FUZZ_SEED replays a reported one.
const { TEST_FUZZ, TEST_FUZZ_SEED } = process.env

/** A fixed seed, so that `npm test` fails only because of a change in the code. */
const SEED = 20_260_801

if (TEST_FUZZ_SEED !== undefined) fc.configureGlobal({ seed: Number(TEST_FUZZ_SEED) })
else if (TEST_FUZZ === undefined) fc.configureGlobal({ seed: SEED })
