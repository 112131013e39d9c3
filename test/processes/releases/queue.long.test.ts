import { join } from 'node:path'
import { expect, test } from 'vitest'
import { type Queue, queue, schedule } from '../../../src/layers/queue/index.ts'
import { createNode } from '../../../src/node/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { releasedBuild } from '../../support/processes/released.ts'

/** Runs the next job, which fails with `problem` if there is one. Returns its value and attempt. */
async function runOne(jobs: Queue<string>, problem?: string): Promise<string> {
  const stop = new AbortController()
  let seen = ''
  await jobs.work({ attempts: 2, backoff: 0, signal: stop.signal }, ({ value, attempt }) => {
    seen = `${value} ${attempt}`
    stop.abort()
    if (problem !== undefined) throw new Error(problem)
  })
  return seen
}

test.for([3, 4, 5, 6] as const)(
  'programs of version %i share a queue with current ones',
  async (version, { skip }) => {
    const build = releasedBuild(version) ?? skip()
    await using sandbox = new NodeSandbox()
    const data = join(sandbox.directory, 'node')
    await using node = await createNode({ data, listen: '127.0.0.1:0', http: 0, bootstrap: true })
    await node.ready
    const client: typeof import('../../../src/client/index.ts') = await import(
      build.module('client/index.js')
    )
    const layer: { queue: typeof queue } = await import(build.module('layers/queue/index.js'))
    await using kv = await client.connect({ seeds: node.p2p, timeout: 30_000 })
    const [old, current] = [layer.queue<string>(kv, 'q'), queue<string>(node.kv, 'q')]
    const letterOf = async (jobs: Queue<string>) => (await jobs.deadLetters().next()).value

    const id = await kv.transaction(async (tx) => old.add(tx, 'a'))
    expect([await runOne(old, '1'), await runOne(current, '2')]).toEqual(['a 1', 'a 2'])
    // Version 3 neither stores nor reads stacks.
    const letter = (error: string) => {
      const stack = version === 3 ? {} : { stack: expect.stringContaining(error) }
      return { id, value: 'a', error, ...stack }
    }
    expect(await letterOf(old)).toEqual(letter('Error: 2'))
    await old.retry(id)
    expect([await runOne(current, '3'), await runOne(old, '4')]).toEqual(['a 1', 'a 2'])
    // Version 3 leaves the stack of the earlier error stored; it must not be shown.
    expect(await letterOf(current)).toEqual(letter('Error: 4'))
    await current.discard(id)

    await current.add('b', { key: 'k' })
    expect([await runOne(old), await current.cancel('k')]).toEqual(['b 1', false])
    await current.add('c', { key: 'k' })
    expect([await runOne(current), await kv.count()]).toEqual(['c 1', 0])

    const stop = new AbortController()
    const values: string[] = []
    await current.add('d', { key: 'k' })
    await old.work({ signal: stop.signal }, async ({ value }) => {
      values.push(value)
      if (value === 'd') await current.add('e', { key: 'k', rerun: true })
      else stop.abort()
    })
    expect(values).toEqual(['d', 'e'])

    const scheduling = schedule(current, { name: 's', cron: '* * * * * *' }, () => 'f')
    expect(await runOne(old)).toBe('f 1')
    await kv.close()
    await Promise.all([node.stop(), scheduling])
  }
)
