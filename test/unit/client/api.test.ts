import { expect, test } from 'vitest'
import * as keymesh from '../../../src/client/index.ts'

// The exported types are checked in test/types/client.ts.

test('the package exports exactly the documented values', () => {
  expect(Object.keys(keymesh).sort()).toEqual([
    'ConflictError',
    'KeyMeshError',
    'LockedError',
    'OutOfBoundsError',
    'UndecodableError',
    'UnknownOutcomeError',
    'bytes',
    'connect',
    'connectReader',
    'createClient',
    'createReader',
    'hasCode',
    'hold',
    'json',
    'liveConnection',
    'liveKey',
    'livePrefix',
    'lockAll',
    'mirror',
    'msgpack',
    'partitionOf',
    'placementHash',
    'refreshToken',
    'text'
  ])
})
