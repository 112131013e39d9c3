import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import {
  decodeCommand,
  encodeCommand,
  type Operation
} from '../../../../src/base/protocol/commands/command.ts'
import { actionOfRequest } from '../../../../src/core/auth/rules.ts'
import { A, put, transact, workOf } from '../../../support/state/partition-fixture.ts'

const HEADER = { session: A, seq: 1, ackedUpTo: 0, knownApplied: 0 }
const once = { key: utf8('one'), digest: new Uint8Array(32), notAfter: 5 }

test('only a node may give a command an idempotency key', () => {
  const operation = { type: 'release', key: utf8('job'), isInternal: false, token: 1 } as const
  const body = encodeCommand({ ...HEADER, operation, once })
  expect(decodeCommand(body)).toEqual({ ...HEADER, operation, once })
  expect(actionOfRequest({ kind: 'mutate', body }).needs).toEqual([{ permission: 'node' }])
})

test('a transaction has its idempotency key only in its operation, also for a low disk', () => {
  const plain = transact(workOf([put('k', 'v')]))
  expect(() => decodeCommand(encodeCommand({ ...HEADER, operation: plain, once }))).toThrow(
    'cannot have an idempotency key'
  )
  const idempotent = { idempotency: once, responseData: utf8('{}') }
  const operation = { ...plain, allowsLowDisk: true, idempotent } as Operation
  expect(decodeCommand(encodeCommand({ ...HEADER, operation })).operation).toEqual(operation)
})
