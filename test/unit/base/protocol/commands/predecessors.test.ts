import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { decodeCommand, encodeCommand } from '../../../../../src/base/protocol/commands/command.ts'

test.each([{}, { barrier: 'b'.repeat(32) }])('predecessors survive their encoding: %o', (more) => {
  const header = { session: 'a'.repeat(32), seq: 301, ackedUpTo: 2, knownApplied: 5, ...more }
  const operation = { type: 'delete', key: utf8('key') } as const
  const command = { ...header, operation, predecessors: [{ group: 3, seq: 300 }] }
  const body = encodeCommand(command)
  expect(decodeCommand(body)).toEqual(command)
})
