import { describe, expect, test } from 'vitest'
import type { Head } from '../../../../../src/interfaces/redis/engine/rows.ts'
import { shiftFieldExpiries } from '../../../../../src/interfaces/redis/engine/values/expiry-header.ts'
import { MemoryEngine } from '../../../../support/redis/memory-engine.ts'
import { type PlainReply, plainReply } from '../../../../support/redis/plain-reply.ts'

const DATE = 1_700_000_000_000
const YEAR_MS = 365 * 86_400_000

const run = (engine: MemoryEngine, script: string): PlainReply[] =>
  script.split('; ').map((command) => plainReply(engine.call(...command.split(' '))))

/** Its wall clocks show DATE. */
const engineWith = (clockOffsetMs: number): MemoryEngine =>
  Object.assign(new MemoryEngine(), { clockOffsetMs, nowMs: DATE - clockOffsetMs })

const SOON = DATE + 9_000
const STREAM = `xadd s * a b; xgroup create s g 0; xreadgroup group g c streams s >`

describe.each([-20_000, 20 * YEAR_MS, -20 * YEAR_MS])(
  'with a clock offset of %d ms',
  (offsetMs) => {
    test.each([
      `set k v pxat ${SOON}; pttl k; pexpiretime k; expiretime k`,
      `set k v; expireat k ${SOON / 1_000}; pttl k; pexpireat k ${SOON - 1} gt`,
      `set k v; getex k pxat ${DATE}; get k`,
      'set k v ex 9; pexpiretime k; pexpireat k 1; exists k',
      'set k v; pexpireat k 9223372036854775807; pexpire k 9223372036854775807; exists k',
      `hset h a 1 b 2; hpexpireat h ${SOON} fields 1 a; hpttl h fields 1 a`,
      'hset h a 1; hexpire h 9 fields 1 a; hpexpiretime h fields 1 a',
      `hset h a 1 b 2; hexpireat h 1 fields 1 a; hsetex h pxat 1 fields 1 c 3; hgetall h`,
      `${STREAM}; xclaim s g d 0 ${DATE}-0 time ${DATE - 7}; xpending s g - + 1`,
      `${STREAM}; xinfo stream s full`,
      `${STREAM}; dump s`,
      'hset h a 1 b 2; hexpire h 9 fields 1 a; dump h'
    ])('the replies are those without it: %s', (script) => {
      expect(run(engineWith(offsetMs), script)).toEqual(run(engineWith(0), script))
    })

    test('RESTORE takes the dates of a payload', () => {
      const [source, target] = [engineWith(0), engineWith(offsetMs)]
      run(source, `${STREAM}; hset h a 1 b 2; hexpire h 9 fields 1 a`)
      for (const key of ['s', 'h'])
        target.call('restore', key, SOON, `${source.call('dump', key)}`, 'absttl')
      expect(run(target, 'pttl h; hpttl h fields 2 a b; xpending s g - + 1')).toEqual([
        9_000,
        [9_000, -1],
        [[`${DATE}-0`, 'c', 0, 1]]
      ])
    })

    test('the fields of a hash from the backup of another cluster keep their dates', () => {
      const [plain, shifted] = [engineWith(0), engineWith(0)]
      const both = (script: string): void =>
        expect(run(shifted, script)).toEqual(run(plain, script))
      const pass = (ms: number): void => {
        for (const engine of [plain, shifted]) engine.nowMs += ms
      }
      const names = Array.from({ length: 400 }, (_, i) => `f${i}`)
      both(`hset h a 1 b 2 c 3 ${names.map((name) => `${name} v`).join(' ')}`)
      both(`hpexpire h 5 fields 400 ${names.join(' ')}; hpexpire h 20 fields 1 a`)
      pass(5)
      both('hlen h')
      const rows = shifted.database(0)
      const head = rows.head('h') as Head
      const bytes = shiftFieldExpiries(head.bytes, -offsetMs)
      rows.setHead('h', { ...head, bytes })
      Object.assign(shifted, { clockOffsetMs: offsetMs, nowMs: shifted.nowMs - offsetMs })
      both('hlen h; hpexpire h 30 fields 2 b f399; copy h i; hpexpiretime i fields 3 a b c')
      pass(15)
      both('hgetall h; hpttl h fields 2 a b; hpersist h fields 1 b; hlen h; hlen h; hlen h')
      both('hpexpire h 7 fields 1 c; hpttl h fields 1 c')
      pass(15)
      both('hgetall h; hgetall i')
    })
  }
)
