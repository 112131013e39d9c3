import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { hex } from '../../../../src/base/protocol/ids.ts'
import { sha256 } from '../../../../src/client/auth/cryptography.ts'
import { AuditLog, type AuditSettings } from '../../../../src/core/auth/audit-log.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

const READ = { event: 'read', user: 'ada', address: '::1', via: 'http' } as const

function setUp(settings: Partial<AuditSettings> = {}) {
  const sim = new Simulator('audit')
  const { clock, timers } = sim.spawn('node')
  const disk = { text: '', freeBytes: Number.POSITIVE_INFINITY, code: 'ENOSPC' }
  const write = (bytes: Uint8Array): number => {
    if (disk.freeBytes === 0) throw Object.assign(new Error(disk.code), { code: disk.code })
    const written = bytes.subarray(0, disk.freeBytes)
    disk.freeBytes -= written.length
    disk.text += Buffer.from(written).toString()
    return written.length
  }
  const logged: unknown[] = []
  const audit = new AuditLog({
    reads: true,
    writes: true,
    hashesKeys: false,
    isRequired: false,
    ...settings,
    node: 'n1',
    clock,
    timers,
    output: { write, close: () => {} },
    logger: { log: (_level, event, fields) => logged.push([event, fields?.missingLines]) }
  })
  const record = (...keys: string[]): void => {
    for (const key of keys) {
      const action = {
        call: 'get',
        category: 'read',
        needs: [{ permission: 'read', key: utf8(key) }]
      } as const
      audit.record({
        ...READ,
        action,
        outcome: 'ok',
        requestId: '1'
      })
    }
    sim.runUntil(sim.now + 100)
    audit.tick()
  }
  const keys = () =>
    disk.text
      .trimEnd()
      .split('\n')
      .flatMap((line) => JSON.parse(line).keys)
  return { audit, disk, logged, record, keys }
}

test('each event is one line, whatever its key contains', () => {
  const { record, keys } = setUp()
  const written = [
    'a\n{"user":"root"}',
    'x'.repeat(4_096),
    ...Array.from({ length: 99 }, (_, i) => `${i}`)
  ]
  record(...written)
  expect(keys()).toEqual(written)
})

test('keys can be replaced by their hash', () => {
  const { record, keys } = setUp({ hashesKeys: true })
  record('secret')
  expect(keys()).toEqual([hex(sha256('secret'))])
})

test('a full disk loses whole lines, which are counted and reported', () => {
  const { audit, disk, logged, record, keys } = setUp()
  disk.freeBytes = 20
  record('a', 'b', 'c')
  record('d')
  expect(audit.refusesRequests).toBe(false)
  disk.freeBytes = 1_000
  record('e')
  expect(keys()).toEqual(['a', 'e'])
  expect(audit).toMatchObject({ linesWritten: 2, linesDropped: 3, isFailing: false })
  expect(logged).toEqual([
    ['cannot write the audit log', 2],
    ['the audit log is writable again', 3]
  ])
})

test.each([
  { isRequired: true, code: 'ENOSPC' },
  { isRequired: false, code: 'EAGAIN' }
])('lines are kept until they can be written: %o', ({ isRequired, code }) => {
  const { audit, disk, record, keys } = setUp({ isRequired })
  Object.assign(disk, { freeBytes: 0, code })
  record('a', 'b')
  expect(audit.refusesRequests).toBe(isRequired)
  disk.freeBytes = 1_000
  record()
  expect(keys()).toEqual(['a', 'b'])
  expect(audit).toMatchObject({ linesDropped: 0, refusesRequests: false })
})
