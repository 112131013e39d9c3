import type { Writable } from 'node:stream'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import * as ws from 'ws'
import { GUARANTEED_BYTES } from '../../../../../src/base/platform/output-budget.ts'
import { MessageFilter } from '../../../../../src/interfaces/http/sockets/message-filter.ts'

/** The library exports its parser and its encoder without types. */
const { Receiver, Sender } = ws as unknown as {
  Receiver: new (options: object) => Writable
  Sender: { frame(data: Buffer, options: object): Buffer[] }
}

const OPCODES = { continuation: 0, binary: 2, ping: 9 }
const ADMITTED_BYTES = 80_000
const DATA = Buffer.alloc(400_000, 'abcdefg')

const frame = (data: Buffer, opcode: number, fin: boolean): Buffer =>
  Buffer.concat(Sender.frame(data, { opcode, fin, mask: true, readOnly: true }))

/** The frames of a message with fragments of these sizes, each followed by a ping. */
function* framesOf(sizes: readonly number[]): Generator<Buffer> {
  let at = 0
  for (const [i, size] of sizes.entries()) {
    const opcode = i === 0 ? OPCODES.binary : OPCODES.continuation
    yield frame(DATA.subarray(at, at + size), opcode, i === sizes.length - 1)
    yield frame(DATA.subarray(0, i), OPCODES.ping, true)
    at += size
  }
}

test('only refused messages are truncated, however they are fragmented and read', async () => {
  const size = fc.constantFrom(0, 1, 126, GUARANTEED_BYTES - 1, GUARANTEED_BYTES, 70_000, 90_000)
  const fragments = fc.array(size, { minLength: 1, maxLength: 4 })
  const property = fc.property(fc.array(fragments), fc.nat(20), (messages, cut) => {
    const receiver = new Receiver({ isServer: true })
    const filter = new MessageFilter({
      admit: (bytes) => bytes <= ADMITTED_BYTES,
      parse: (bytes) => receiver.write(bytes)
    })
    const received: (number | 'truncated')[] = []
    let pings = 0
    receiver.on('ping', () => pings++)
    receiver.on('message', (data: Buffer) => {
      expect(data.equals(DATA.subarray(0, Math.min(data.length, ADMITTED_BYTES)))).toBe(true)
      if (filter.isTruncated) expect(data.length).toBeGreaterThanOrEqual(GUARANTEED_BYTES)
      received.push(filter.isTruncated ? 'truncated' : data.length)
    })
    let rest: Buffer = Buffer.alloc(0)
    for (const bytes of messages.flatMap((sizes) => [...framesOf(sizes)])) {
      filter.push(Buffer.concat([rest, bytes.subarray(0, cut)]))
      rest = bytes.subarray(cut)
    }
    filter.push(rest)
    const totals = messages.map((sizes) => sizes.reduce((a, b) => a + b))
    expect(received).toEqual(totals.map((bytes) => (bytes > ADMITTED_BYTES ? 'truncated' : bytes)))
    expect(pings).toBe(messages.flat().length)
  })
  await fc.assert(property, { numRuns: 50 })
})
