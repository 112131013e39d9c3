import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Argv } from '../../../../../src/client/redis/reply.ts'
import { encodeReply } from '../../../../../src/interfaces/redis/server/reply-encoder.ts'
import {
  COMMAND_BYTES_MAX,
  RequestParser
} from '../../../../../src/interfaces/redis/server/request-parser.ts'

function parse(input: string, chunkBytes = 65_536, parser = new RequestParser()): Argv[] {
  const commands: Argv[] = []
  for (let at = 0; at < input.length; at += chunkBytes) {
    parser.push(Buffer.from(input.slice(at, at + chunkBytes), 'latin1'))
    for (let argv = parser.next(true); argv; argv = parser.next(true)) commands.push(argv)
  }
  return commands
}

test('commands are the same however the input is split', async () => {
  const argument = fc.string({ unit: fc.constantFrom(...'\r\n$*1\0\xff') })
  const pipelines = fc.array(fc.array(argument, { minLength: 1 }))
  await fc.assert(
    fc.property(pipelines, fc.integer({ min: 1, max: 50 }), (commands, chunkBytes) => {
      const input = commands.map((argv) => encodeReply(argv, false)).join('')
      expect(parse(input, chunkBytes)).toEqual(commands)
    })
  )
})

test('inline commands may contain quotes, and empty commands are skipped', () => {
  const input = `\r\n*0\r\n*-1\r\n  set "a b\\x41\\n" 'it\\'s' ""\r\nping\n`
  expect(parse(input, 3)).toEqual([['set', 'a bA\n', "it's", ''], ['ping']])
})

test.each([
  ['invalid multibulk length', '*x\r\n'],
  ['invalid multibulk length', '*3000000000\r\n'],
  ['invalid bulk length', '*1\r\n$-1\r\n'],
  ['invalid bulk length', '*1\r\n$1\r\nabc\r\n'],
  ["expected '$', got ':'", '*1\r\n:1\r\n'],
  ['unbalanced quotes', 'get "a"b\r\n'],
  ['too big inline request', 'a'.repeat(70_000)]
])('malformed input is reported as: %s', (message, input) => {
  expect(() => parse(input)).toThrow(message)
})

test('a command that is too large is skipped without being stored', () => {
  const parser = new RequestParser()
  parse(`*1\r\n$${COMMAND_BYTES_MAX}\r\n${'a'.repeat(COMMAND_BYTES_MAX)}`, 65_536, parser)
  expect(parser.bufferedBytes).toBe(0)
  expect(() => parse('\r\nping\r\n', 100, parser)).toThrow(`the maximum is ${COMMAND_BYTES_MAX}`)
  expect(parser.next(true)).toEqual(['ping'])
})

test('a client that has not logged in may send only small commands', () => {
  const parser = new RequestParser()
  parser.push(Buffer.from('*1\r\n$20000\r\n'))
  expect(() => parser.next(false)).toThrow('unauthenticated bulk length')
})

test('an incomplete command reports its memory, unless it is being skipped', () => {
  const parser = new RequestParser()
  parse(`*1002\r\n${'$0\r\n\r\n'.repeat(1_000)}$5\r\nab`, 100, parser)
  expect(parser.parsedBytes).toBeGreaterThan(1_000 * 16)
  expect(parser.announcedBytes).toBe(7)
  parse(`cde\r\n$${COMMAND_BYTES_MAX}\r\nab`, 100, parser)
  expect([parser.parsedBytes, parser.announcedBytes, parser.bufferedBytes]).toEqual([0, 0, 0])
})
