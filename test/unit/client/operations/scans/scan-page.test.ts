import { assert, expect, test } from 'vitest'
import type { Cancel } from '../../../../../src/base/platform/clock.ts'
import { compareBytes, utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { keyAfter, type ScanEntry } from '../../../../../src/base/protocol/reads/scan.ts'
import type { ScanContext } from '../../../../../src/client/operations/scans/scan.ts'
import { type MergedPage, scanPage } from '../../../../../src/client/operations/scans/scan-page.ts'
import type { CallOperation, CallOutcome } from '../../../../../src/client/routing/calls/types.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

/** The initial admission limit of a node (server/admission-control.ts). */
const PAGES_MAX = 256
const GROUPS = 4_096

/** A node that leads `GROUPS` groups, each with a key of its own. */
class Node {
  readonly sim = new Simulator('pages')
  readonly process = this.sim.spawn('client')
  inFlight = 0
  max = 0
  calls = 0

  readonly call = (
    operation: CallOperation,
    _options: object,
    done: (outcome: CallOutcome<'scan'>) => void
  ): Cancel => {
    if (operation.kind !== 'scan') throw new Error(operation.kind)
    const { group, scan } = operation
    this.calls++
    this.max = Math.max(this.max, ++this.inFlight)
    const key = utf8(`k${String(group).padStart(4, '0')}`)
    const isWithin = compareBytes(key, scan.start) >= 0
    const entries: ScanEntry[] = isWithin ? [{ key, value: utf8('v'), revision: 1 }] : []
    return this.process.timers.after(1, () => {
      this.inFlight--
      done({
        ok: true,
        kind: 'scan',
        page: { entries, next: undefined },
        group,
        applied: 1,
        stalenessMs: 0
      })
    })
  }

  scan(limit: number): { page: MergedPage | undefined; cancel: Cancel } {
    const query = {
      groups: Array.from({ length: GROUPS }, (_, i) => i + 1),
      span: { start: utf8(''), end: undefined },
      reverse: false,
      keysOnly: false,
      consistency: 'strong',
      limit
    } as const
    const { call, process } = this
    const context = { call, clock: process.clock, timers: process.timers }
    const scan: { page: MergedPage | undefined; cancel: Cancel } = {
      page: undefined,
      cancel: () => {}
    }
    scan.cancel = scanPage(context, query, { timeoutMs: 5_000 }, (page) => {
      scan.page = page
    })
    return scan
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }
}

const keysOf = (page: MergedPage | undefined): readonly string[] =>
  page?.ok ? page.entries.map(({ key }) => utf8Text(key) ?? '') : []

test('a page over 4,096 groups stays below the admission limit of a node', () => {
  const node = new Node()
  const scan = node.scan(100)
  node.run(5_000)
  expect(keysOf(scan.page)).toHaveLength(100)
  expect(keysOf(scan.page)[0]).toBe('k0001')
  expect(node.max).toBeLessThanOrEqual(PAGES_MAX / 2)
})

test('a cancelled scan sends no more requests', () => {
  const node = new Node()
  const scan = node.scan(100)
  node.run(3)
  scan.cancel()
  const { calls } = node
  node.run(5_000)
  expect(scan.page).toMatchObject({ ok: false })
  expect(node.calls).toBe(calls)
})

/** Reads a page from groups with these keys. Each read gives its entries a revision of its own. */
function pageOfChanging(keys: readonly (readonly string[])[], limit: number, reverse: boolean) {
  const sim = new Simulator('changing')
  const { clock, timers } = sim.spawn('client')
  const reads: number[] = []
  const call: ScanContext['call'] = ({ group, scan }, _options, done) => {
    const revision = reads.push(group)
    const all = (keys[group - 1] ?? []).map((key) => ({
      key: utf8(key),
      value: utf8(''),
      revision
    }))
    if (reverse) all.reverse()
    const key = all[scan.entriesMax]?.key
    const page = {
      entries: all.slice(0, scan.entriesMax),
      next: key && reverse ? keyAfter(key) : key
    }
    const result = {
      ok: true,
      kind: 'scan',
      page,
      group,
      applied: revision,
      stalenessMs: 0
    } as const
    return timers.after(1, () => done(result))
  }
  const groups = keys.map((_, i) => i + 1)
  const span = { start: utf8(''), end: undefined }
  const query = { groups, span, reverse, keysOnly: false, consistency: 'strong', limit } as const
  const pages: MergedPage[] = []
  scanPage({ call, clock, timers }, query, { timeoutMs: 5_000 }, (page) => pages.push(page))
  sim.runUntil(sim.now + 5_000)
  const [page] = pages
  assert(page?.ok === true && pages.length === 1)
  return { page, reads }
}

const numbered = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => `k${1000 + i}`)

test.each([false, true])(
  'a page shows a group with most keys at one moment, also if reverse is %s',
  (reverse) => {
    const keys = numbered(300)
    const others = Array.from({ length: 15 }, () => [])
    const { page, reads } = pageOfChanging([keys, ...others], 100, reverse)
    expect(keysOf(page)).toEqual((reverse ? keys.toReversed() : keys).slice(0, 100))
    expect(new Set(page.entries.map(({ revision }) => revision))).toEqual(new Set([17]))
    // Only that group is read again.
    expect([reads.length, reads.at(-1)]).toEqual([17, 1])
    expect(page.groups).toContainEqual({ group: 1, applied: 17 })
    expect(page.groups).toHaveLength(16)
    const start = utf8(reverse ? '' : 'k1100')
    expect(page.rest).toEqual({ start, end: reverse ? keyAfter(utf8('k1199')) : undefined })
  }
)

test('a full page has a rest only if more keys follow', () => {
  const restOf = (count: number) => {
    const keys = numbered(count)
    return pageOfChanging([keys.slice(0, 5), keys.slice(5)], 10, false).page.rest?.start
  }
  expect([restOf(10), restOf(11)]).toEqual([undefined, utf8('k1010')])
})
