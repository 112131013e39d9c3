import { expect, test } from 'vitest'
import { type Responder, rejected } from '../../../../src/core/replication/replies.ts'
import { ReadQueue } from '../../../../src/interfaces/redis/leader/read-queue.ts'

test('reads that arrive during a round share the next one, also after a failure', () => {
  const rounds: { responder: Responder; run: () => void }[] = []
  const events: string[] = []
  const queue = new ReadQueue(
    { read: (_, responder, run) => void rounds.push({ responder, run: run as () => void }) },
    { soon: (run) => run() }
  )
  const add = (name: string): void => {
    const responder = { respond: () => events.push(`${name} failed`), isExpired: () => false }
    queue.add({ responder, run: () => events.push(name) })
  }
  for (const name of ['a', 'b', 'c']) add(name)
  rounds.shift()?.run()
  add('d')
  rounds.shift()?.responder.respond(rejected('unavailable', ''))
  rounds.shift()?.run()
  expect(events).toEqual(['a', 'b failed', 'c failed', 'd'])
  expect(rounds).toEqual([])
})
