import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { TaskQueues } from '../../../../src/base/platform/task-queues.ts'

test('tasks wait in order, and learn how long their queue has made no progress', async () => {
  let now = 0
  const queues = new TaskQueues(2, { monotonic: () => now, wall: () => now })
  const started: string[] = []
  const add = (name: string, label: string, signal?: AbortSignal) => {
    const end = Promise.withResolvers<void>()
    const task = (stalledMs: number): Promise<void> => {
      started.push(`${label} ${stalledMs}`)
      return end.promise
    }
    return { ...end, result: queues.run(name, task, signal) }
  }
  const controller = new AbortController()
  const [a, b, aborted] = [add('x', 'a'), add('x', 'b'), add('x', 'aborted', controller.signal)]
  for (const label of ['c', 'd', 'e']) add('x', label)
  add('y', 'other')
  controller.abort('enough')
  await expect(aborted.result).rejects.toBe('enough')
  now = 100
  a.resolve()
  await nextTurn()
  now = 130
  b.reject('failed')
  await expect(b.result).rejects.toBe('failed')
  await nextTurn()
  expect(started).toEqual(['a 0', 'b 0', 'other 0', 'c 0', 'd 30'])
})
