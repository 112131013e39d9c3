import { expect, test } from 'vitest'
import { OutputBudget } from '../../../../../src/base/platform/output-budget.ts'
import type { CallOutcome } from '../../../../../src/client/routing/calls/types.ts'
import { FeedBudget } from '../../../../../src/interfaces/http/output/feed-budget.ts'

const REPLY_BYTES = 256 * 1024
const key = new Uint8Array(REPLY_BYTES)
const change = { position: 1, ordinal: 0, key, revision: 1, value: undefined, expired: false }
const REPLY: CallOutcome<'watch'> = {
  ok: true,
  kind: 'watch',
  pages: [{ group: 1, verdict: 'ok', upTo: 1, applied: 1, changes: [change] }]
}

test('feeds collect a transaction that exceeds the budget one after another', () => {
  const [feeds, replies, budgetBytes] = [50, 20, 4 * REPLY_BYTES]
  const tasks: (() => void)[] = []
  const soon = (task: () => void): void => void tasks.push(task)
  const node = new OutputBudget(budgetBytes, { monotonic: () => 0 }, { soon })
  const send = (_: unknown, done: (outcome: typeof REPLY) => void) => {
    soon(() => done(REPLY))
    return () => {}
  }
  let [finished, peakBytes] = [0, 0]
  for (let i = 0; i < feeds; i++) {
    const account = node.open({ kind: 'http', progress: () => undefined, close: () => {} })
    let received = 0
    const budget: FeedBudget = new FeedBudget(
      () => ({
        tryReserve: (bytes) => node.tryReserve(account, bytes)?.release,
        reserve: (bytes) => node.reserve(account, bytes).release,
        wait: (bytes, onGranted) => node.wait(account, bytes, ({ release }) => onGranted(release))
      }),
      () => {
        budget.hold(received * REPLY_BYTES)
        peakBytes = Math.max(peakBytes, node.usedBytes)
        if (received < replies) return poll()
        finished++
        budget.close()
      }
    )
    const poll = (): void => void budget.send(undefined, send, () => received++)
    poll()
  }
  for (const task of tasks) task()
  expect({ finished, usedBytes: node.usedBytes }).toEqual({ finished: feeds, usedBytes: 0 })
  expect(peakBytes).toBeLessThanOrEqual(budgetBytes + (replies + 1) * REPLY_BYTES)
})
