import { loadHash } from '../src/base/protocol/partitioning.ts'

// Vitest runs this before each test file: tests use the modules that `connect` and `createNode`
// prepare.
await loadHash()
