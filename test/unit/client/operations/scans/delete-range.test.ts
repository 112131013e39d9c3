import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  type CallContext,
  createCallContext
} from '../../../../../src/client/operations/call-context.ts'
import { deleteRange } from '../../../../../src/client/operations/scans/delete-range.ts'
import { warmCluster } from '../../routing/warm.ts'

test('the outcome has the applied index of each scanned group, also without a delete', () => {
  const cluster = warmCluster()
  const { clock, timers } = createCallContext(cluster.router)
  const call: CallContext['call'] = (operation, _, done) => {
    const { group } = operation as { group: number }
    const page = { entries: [], next: undefined }
    const scanned = { ok: true, kind: 'scan', page, group, applied: 10 * group, stalenessMs: 0 }
    return timers.after(group, () => done(scanned as never))
  }
  const range = { groups: [1, 2], span: { start: utf8(''), end: undefined } }
  const outcomes: unknown[] = []
  deleteRange({ clock, timers, call }, range, { timeoutMs: 100 }, (one) => outcomes.push(one))
  cluster.run(50)
  const groups = range.groups.map((group) => ({ group, applied: 10 * group }))
  expect(outcomes).toEqual([{ ok: true, deleted: 0, groups }])
})
