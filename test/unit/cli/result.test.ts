import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import {
  CODES,
  type Code,
  ConflictError,
  errorOf,
  failure,
  KeyMeshError
} from '../../../src/base/protocol/errors.ts'
import { argumentBytes, parseKey } from '../../../src/cli/input.ts'
import { deleteResult, getResult } from '../../../src/cli/keys/get-put-delete.ts'
import { plainBytes } from '../../../src/cli/output.ts'
import { EXIT, toCommandFailure } from '../../../src/cli/result.ts'
import { jsonBytes } from '../../../src/interfaces/http/json-bytes.ts'
import { InvalidOptions } from '../../../src/node/options.ts'

test('error codes map to exit codes, and an unknown outcome always exits with 4', () => {
  const exits = (outcome: 'not_applied' | 'unknown') =>
    Object.fromEntries(
      (Object.keys(CODES) as Code[]).map((code) => {
        return [code, toCommandFailure(errorOf(failure(code, '', outcome)))?.exitCode]
      })
    )
  expect(exits('not_applied')).toEqual({
    invalid_argument: EXIT.usage,
    unauthenticated: EXIT.unavailable,
    forbidden: EXIT.usage,
    not_found: EXIT.no,
    unknown_node: EXIT.no,
    unknown_route: EXIT.unavailable,
    not_a_number: EXIT.no,
    out_of_bounds: EXIT.no,
    conflict: EXIT.no,
    locked: EXIT.no,
    lock_lost: EXIT.no,
    fenced: EXIT.no,
    too_few_nodes: EXIT.no,
    compacted: EXIT.no,
    too_large: EXIT.usage,
    idempotency_reused: EXIT.usage,
    overloaded: EXIT.unavailable,
    internal: EXIT.unavailable,
    unavailable: EXIT.unavailable,
    timeout: EXIT.unavailable,
    unknown_outcome: EXIT.unavailable,
    contention: EXIT.unavailable,
    wrong_cluster: EXIT.unavailable,
    closed: EXIT.unavailable,
    undecodable: EXIT.unavailable
  })
  expect(new Set(Object.values(exits('unknown')))).toEqual(new Set([EXIT.unknown]))
})

test('expected errors have the JSON form of the HTTP API; others are not mapped', () => {
  expect(toCommandFailure(new ConflictError(7, 3))?.json.error).toMatchObject({
    code: 'conflict',
    revision: 7
  })
  expect(toCommandFailure(new InvalidOptions('so it is'))).toEqual({
    exitCode: EXIT.usage,
    message: 'so it is',
    json: {
      error: {
        code: 'invalid_argument',
        message: 'so it is',
        outcome: 'not_applied',
        retryable: false
      }
    }
  })
  expect(toCommandFailure(new TypeError('a fault'))).toBeUndefined()
})

test('a value is printed unchanged, with a final newline only on a terminal', () => {
  const print = (value: string, isTerminal: boolean) =>
    new TextDecoder().decode(plainBytes(utf8(value), isTerminal))
  expect(print('a', false)).toBe('a')
  expect(print('a', true)).toBe('a\n')
  expect(print('a\n', true)).toBe('a\n')
  expect(print('', true)).toBe('')
})

test('bytes in JSON are text if they are UTF-8', () => {
  expect(jsonBytes(utf8('grün\u0000'))).toBe('grün\u0000')
  expect(jsonBytes(Uint8Array.of(0xef, 0xbb, 0xbf, 0x61))).toBe('\ufeffa')
  expect(jsonBytes(Uint8Array.of(0xff))).toEqual({ base64: '/w==' })
  const entry = { key: 'k', keyBytes: utf8('k'), value: utf8('v'), revision: 3, expiresIn: 5 }
  expect(JSON.stringify(getResult('k', entry).json())).toBe(
    '{"key":"k","value":"v","revision":3,"expiresIn":5}'
  )
})

test('deleting a missing key exits with 1', () => {
  expect(deleteResult('k', { existed: false })).toMatchObject({ exitCode: EXIT.no })
  expect(deleteResult('k', { existed: true, revision: 4 })).toMatchObject({ exitCode: EXIT.done })
})

test('a key argument is read as UTF-8 or as canonical base64url', () => {
  expect(parseKey('ü', false)).toEqual(utf8('ü'))
  expect(parseKey('_wA', true)).toEqual(Uint8Array.of(0xff, 0))
  for (const text of ['_wB', '_wA=', '/wA', 'a', '_w A']) {
    expect(() => parseKey(text, true)).toThrow(/is not base64url/)
  }
  expect(() => parseKey('', true)).toThrow(KeyMeshError)
})

test('an argument with invalid UTF-8 is rejected', () => {
  expect(() => argumentBytes('VALUE', 'a\ufffd', 'do that')).toThrow(/not UTF-8.*do that$/)
  expect(() => parseKey('\ud800', false)).toThrow(InvalidOptions)
})
