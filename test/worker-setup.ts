import { flushCompileCache } from 'node:module'
import { afterAll, chai } from 'vitest'
import { loadHash } from '../src/base/protocol/keys/partitioning.ts'

// Vitest runs this before each test file.

// Tests use the modules that `connect` and `createNode` prepare.
await loadHash()

// No test, and no program that a test starts, may ask for the role of a cloud machine.
process.env.AWS_EC2_METADATA_DISABLED = 'true'

// Chai's proxies take a third of the time of an `expect`. They only report misspelled matchers,
// which the type check does too.
chai.config.useProxy = false

// Node.js writes its compile cache on exit, but vitest kills its workers. Each of them would strip
// the types from the same hundreds of modules again.
afterAll(() => flushCompileCache())
