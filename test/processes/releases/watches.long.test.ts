import { expect, test } from 'vitest'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { type Change, connect } from '../../../src/client/index.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { releasedBuilds } from '../../support/processes/released.ts'

// With history, the watches of released clients continue after all nodes have been killed.

const KEYS = Array.from({ length: 20 }, (_, i) => `{w}watched/${i}`)
const RANGE = { prefix: '{w}watched/' }
const builds = releasedBuilds()

async function take(watch: AsyncIterable<Change<unknown>>, count: number): Promise<string[]> {
  const events: string[] = []
  for await (const event of watch) {
    if (event.type !== 'progress') events.push(`${event.type} ${event.key} ${event.revision}`)
    if (events.length === count) break
  }
  return events
}

test('released clients resume their watches after SIGKILL of all nodes', async ({ skip }) => {
  if (builds.length === 0) skip()
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 2, portsOf: await fixedPorts(3) }).start()
  await cluster.run('cluster', 'set', 'history', '1h')
  const options = { seeds: cluster.seeds, timeout: READY_MS_MAX }
  await using kv = await connect(options)
  // This watch starts only once the partition has begun its history.
  const first = kv.watch({ ...RANGE, previous: true, initial: 'empty' })
  await first.next()
  const from = (await first.next()).value.cursor
  await first.return?.()
  const live = take(kv.watch({ ...RANGE, from }), 2 * KEYS.length)
  // The other keys exceed the memory of a partition, so no replay of its log can bring all back.
  for (const [i, key] of KEYS.entries()) {
    await kv.put(key, i)
    await kv.put(`{w}other/${i}`, 'x'.repeat(1_000_000))
  }
  await Promise.all(cluster.nodes.map((_, i) => cluster.kill(i)))
  await cluster.restartExited()
  await kv.batch(KEYS.map((key) => ({ delete: key })))
  const events = await live
  expect(events.map((event) => event.split(' ')[1])).toEqual([...KEYS, ...KEYS])
  for (const build of builds) {
    const released: { connect: typeof connect } = await import(build.module('client/index.js'))
    await using old = await released.connect(options)
    expect(await take(old.watch({ ...RANGE, from }), events.length)).toEqual(events)
  }
})
