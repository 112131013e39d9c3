import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { failure, KeyMeshError } from '../../../../src/base/protocol/errors.ts'
import { UnknownTransactionError } from '../../../../src/cli/keys/txn.ts'
import { transactionResult, transactionStateResult } from '../../../../src/cli/keys/txn-output.ts'
import { EXIT, toCommandFailure } from '../../../../src/cli/result.ts'
import type {
  TransactionOutcome,
  TransactionRequest
} from '../../../../src/client/operations/transactions/transaction-steps.ts'

const REF = { session: '000102030405060708090a0b0c0d0e0f', seq: 7, anchor: 3 }
const ID = '000102030405060708090a0b0c0d0e0f-7-3'

const REQUEST: TransactionRequest = {
  if: [
    { type: 'revision', key: utf8('a b'), revision: 5 },
    { type: 'exists', key: utf8('c'), exists: false },
    { type: 'value', key: utf8('d'), value: Uint8Array.of(0xff, 0) }
  ],
  steps: [
    { type: 'put', key: utf8('a b'), value: utf8('x') },
    { type: 'get', key: utf8('c') },
    { type: 'get', key: utf8('d') },
    { type: 'delete', key: utf8('e') },
    { type: 'increment', key: utf8('n'), by: 2 }
  ],
  otherwise: [{ type: 'get', key: utf8('c') }]
}

const outcomeWith = (
  overrides: Partial<TransactionOutcome & { ok: true }>
): TransactionOutcome & { ok: true } => ({
  ok: true,
  id: REF,
  committed: true,
  failed: [],
  results: [],
  groups: [],
  ...overrides
})

test('a commit exits with 0 and prints one line per operation', () => {
  const { exitCode, plain, json } = transactionResult(
    REQUEST,
    outcomeWith({
      results: [
        { type: 'written', revision: 12 },
        { type: 'got', record: { value: utf8('grün\u001b[2J'), revision: 3 } },
        { type: 'got', record: undefined },
        { type: 'absent' },
        { type: 'counted', value: 42, revision: 7 }
      ]
    })
  )
  expect(exitCode).toBe(EXIT.done)
  expect(plain()).toBe(`committed as ${ID}
OPERATION  KEY    REVISION  RESULT
put        "a b"  12        written
get        c      3         "grün\\u001b[2J"
get        d      -         is not there
delete     e      -         was not there
increment  n      7         42`)
  expect(json()).toEqual({
    id: ID,
    committed: true,
    results: [
      { revision: 12 },
      { value: 'grün\u001b[2J', revision: 3 },
      null,
      { existed: false },
      { value: 42, revision: 7 }
    ]
  })
})

test('failed conditions are listed and exit with 1', () => {
  const results = [{ type: 'got', record: undefined }] as const
  const { exitCode, plain, json } = transactionResult(
    REQUEST,
    outcomeWith({ id: undefined, committed: false, failed: [0, 1, 2], results })
  )
  expect(exitCode).toBe(EXIT.no)
  expect(plain()).toBe(`not done: 3 conditions do not hold
  if "a b" revision 5
  if c absent
  if d = (2 bytes)
OPERATION  KEY  REVISION  RESULT
get        c    -         is not there`)
  expect(json()).toEqual({ id: null, committed: false, failed: [0, 1, 2], results: [null] })
  const alone = transactionResult(REQUEST, outcomeWith({ committed: false, failed: [1] }))
  expect(alone.plain()).toBe('not done: a condition does not hold\n  if c absent')
})

test('a read-only transaction prints done; only the table truncates values', () => {
  const request = { if: [], steps: [{ type: 'get', key: utf8('k') }], otherwise: [] } as const
  const record = { value: utf8('x'.repeat(100)), revision: 1 }
  const result = transactionResult(
    request,
    outcomeWith({ id: undefined, results: [{ type: 'got', record }] })
  )
  expect(result.plain()).toMatch(/^done\n.*\nget +k +1 +x{60}…$/)
  expect(JSON.stringify(result.json())).toContain('x'.repeat(100))
})

test('keys are printed in the encoding of the input', () => {
  const key = Uint8Array.of(0xff)
  const request = { if: [], steps: [{ type: 'get', key }], otherwise: [] } as const
  const outcome = outcomeWith({ id: undefined, results: [{ type: 'got', record: undefined }] })
  expect(transactionResult(request, outcome, true).plain()).toContain('get        _w ')
  expect(transactionResult(request, outcome).plain()).toContain('get        (1 bytes) ')
})

test('an unexpected result type is an error', () => {
  expect(() => transactionResult(REQUEST, outcomeWith({ results: [{ type: 'done' }] }))).toThrow(
    KeyMeshError
  )
})

test('--id exits with 0 if committed, 1 if aborted, and otherwise 4', () => {
  const codes = (['committed', 'aborted', 'pending', 'unknown'] as const).map((state) => {
    const result = transactionStateResult(ID, state)
    expect(result.json()).toEqual({ id: ID, state })
    expect(result.plain()).toMatch(new RegExp(`^${state}: `))
    return result.exitCode
  })
  expect(codes).toEqual([EXIT.done, EXIT.no, EXIT.unknown, EXIT.unknown])
})

test('an unknown outcome exits with 4 and shows how to look it up', () => {
  const error = new UnknownTransactionError(
    failure('unknown_outcome', 'no answer.', 'unknown'),
    REF
  )
  expect(toCommandFailure(error)).toEqual({
    exitCode: EXIT.unknown,
    message: `no answer; check the outcome with: keymesh txn --id ${ID} (unknown_outcome)`,
    json: {
      error: {
        code: 'unknown_outcome',
        message: `no answer; check the outcome with: keymesh txn --id ${ID}`,
        outcome: 'unknown',
        retryable: false,
        id: ID
      }
    }
  })
})
