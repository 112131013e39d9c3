import { join } from 'node:path'
import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { CLUSTER, fixtureOf, unpack } from './fixtures.ts'

// Which cluster accepts a cursor: across an update, a restore and a recovery.

const timeout = READY_MS_MAX

interface Cursors {
  readonly moment: string
  readonly watch: string
}

async function startNode(sandbox: NodeSandbox, name: string) {
  const data = join(sandbox.directory, name)
  const args = ['--data', data, '--bootstrap', '--partitions', '2', '--warm-up', 'off']
  const ports = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0']
  const node = sandbox.run(name, [...args, ...ports])
  const url = await node.ready(READY_MS_MAX)
  const seeds = await node.listening()
  const run = (...words: string[]) => runCommand([...words, '--seed', seeds, '--timeout', '60s'])
  const must = async (...words: string[]) => expect(await run(...words)).toMatchObject({ code: 0 })
  const stop = async (): Promise<void> => {
    node.kill('SIGTERM')
    await node.exited()
  }
  return { data, url, seeds, run, must, stop }
}

interface Node {
  readonly seeds: string | readonly string[]
}

async function cursorsOf({ seeds }: Node): Promise<Cursors> {
  await using kv = await connect({ seeds, timeout })
  const first = await kv.changes().next()
  return { moment: first.value.cursor, watch: (await kv.watch({ prefix: '' }).next()).value.cursor }
}

/** For a feed and for a watch, the type of the first item or the code of the error. */
async function resume({ seeds }: Node, cursors: Cursors, initial = false) {
  await using kv = await connect({ seeds, timeout })
  const feed = kv.changes({ from: cursors.moment, initial })
  const watch = kv.watch({ prefix: '', from: cursors.watch, initial })
  const firstOf = (items: AsyncIterator<{ type: string }>): Promise<string> =>
    items.next().then(
      ({ value }) => value.type,
      ({ code }) => code
    )
  return [await firstOf(feed), await firstOf(watch)]
}

const ACCEPTED = ['progress', 'progress']
const REFUSED = ['invalid_argument', 'invalid_argument']

test('a cluster that version 4 has formed names itself by its whole id', async () => {
  await using sandbox = new NodeSandbox()
  unpack(fixtureOf(4, 'cluster.tar.zst'), sandbox.directory)
  const cluster = sandbox.cluster(CLUSTER)
  await cluster.restartExited()
  const node = { seeds: cluster.seeds }
  const cursors = await cursorsOf(node)
  // Its first digits are those of all clusters that were formed in the same minute.
  expect(cursors.moment).toMatch(/^m1-[0-9a-f]{32}-/)
  expect(await resume(node, cursors)).toEqual(ACCEPTED)
})

test('new clusters that are formed at once refuse the cursors of each other', async () => {
  await using sandbox = new NodeSandbox()
  const [staging, production] = await Promise.all([
    startNode(sandbox, 'staging'),
    startNode(sandbox, 'production')
  ])
  for (const node of [staging, production]) await node.must('cluster', 'set', 'history', '1h')
  await cursorsOf(production)
  const cursors = await cursorsOf(staging)
  expect(await resume(production, cursors)).toEqual(REFUSED)
})

test('after a restore and after a recovery, readers with initial start over', async () => {
  await using sandbox = new NodeSandbox()
  const [lost, restored] = await Promise.all([
    startNode(sandbox, 'lost'),
    startNode(sandbox, 'new')
  ])
  for (const node of [lost, restored]) await node.must('cluster', 'set', 'history', '1h')
  await lost.must('put', 'sale/1', '5')
  const cursors = await cursorsOf(lost)
  const backup = join(sandbox.directory, 'all.backup')
  await lost.must('backup', backup)
  await lost.stop()
  await restored.must('restore', backup)
  expect(await resume(restored, cursors)).toEqual(['compacted', 'compacted'])

  expect(await runCommand(['recover', '--data', lost.data])).toMatchObject({ code: 0 })
  for (const node of [restored, await startNode(sandbox, 'lost')]) {
    expect(await resume(node, cursors, true)).toEqual(['reset', 'reset'])
    const response = await fetch(`${node.url}/v1/changes?prefix=&initial=true`, {
      headers: { 'last-event-id': cursors.moment }
    })
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
    expect((await reader?.read())?.value).toMatch(/^event: reset\n/)
    await reader?.cancel()
  }
})
