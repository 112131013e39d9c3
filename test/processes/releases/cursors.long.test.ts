import { join } from 'node:path'
import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { CURRENT_BUILD, releasedBuild } from '../../support/processes/released.ts'

// Which cluster accepts a cursor: across an update, a restore and a recovery.

const released = releasedBuild(4)
const timeout = READY_MS_MAX

interface Cursors {
  readonly moment: string
  readonly watch: string
}

async function startNode(sandbox: NodeSandbox, name: string, build = CURRENT_BUILD) {
  const data = join(sandbox.directory, name)
  const args = ['--data', data, '--bootstrap', '--partitions', '2', '--warm-up', 'off']
  const ports = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0']
  const node = sandbox.run(name, [...args, ...ports], {
    environment: { MEMBER_PROGRAM: build.programUrl }
  })
  const url = await node.ready(READY_MS_MAX)
  const seeds = await node.listening()
  const run = (...words: string[]) =>
    runCommand([...words, '--seed', seeds, '--timeout', '60s'], { program: build.program })
  const must = async (...words: string[]) => expect(await run(...words)).toMatchObject({ code: 0 })
  const stop = async (): Promise<void> => {
    node.kill('SIGTERM')
    await node.exited()
  }
  return { data, url, seeds, run, must, stop }
}

type Node = Awaited<ReturnType<typeof startNode>>

async function cursorsOf({ seeds }: Node, open = connect): Promise<Cursors> {
  await using kv = await open({ seeds, timeout })
  const first = await kv.changes().next()
  return { moment: first.value.cursor, watch: (await kv.watch({ prefix: '' }).next()).value.cursor }
}

/** For a feed and for a watch, the type of the first item or the code of the error. */
async function resume({ seeds }: Node, cursors: Cursors, initial = false, open = connect) {
  await using kv = await open({ seeds, timeout })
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

test.skipIf(released === undefined)(
  'clusters that version 4 formed at once keep their old cursors, and then have their own',
  async () => {
    await using sandbox = new NodeSandbox()
    const old: { connect: typeof connect } = await import(released?.module('client/index.js') ?? '')
    const update = async (name: string) => {
      const before = await startNode(sandbox, name, released)
      await before.must('cluster', 'set', 'history', '1h')
      const cursors = await cursorsOf(before, old.connect)
      await before.stop()
      return { node: await startNode(sandbox, name), cursors }
    }
    const [staging, production] = await Promise.all([update('staging'), update('production')])
    const { node } = staging
    for (const own of [staging.cursors, await cursorsOf(node, old.connect)])
      expect(await resume(node, own, false, old.connect)).toEqual(ACCEPTED)

    for (const each of [staging, production]) await each.node.must('cluster', 'upgrade')
    expect(await resume(node, staging.cursors)).toEqual(ACCEPTED)
    const cursors = await cursorsOf(node)
    expect(cursors.moment).toMatch(/^m1-[0-9a-f]{32}-/)
    expect(await resume(node, cursors)).toEqual(ACCEPTED)
    expect(await resume(production.node, cursors)).toEqual(REFUSED)
    const restore = await production.node.run('restore', '--at', cursors.moment, '--yes')
    expect(restore).toMatchObject({ code: 2, stderr: expect.stringContaining('another cluster') })
  }
)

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
  if (released === undefined) return
  const old: { connect: typeof connect } = await import(released.module('client/index.js'))
  expect(await resume(staging, cursors, false, old.connect)).toEqual(ACCEPTED)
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
