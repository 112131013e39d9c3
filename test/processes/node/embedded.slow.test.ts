import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { Logger } from '../../../src/base/platform/logger.ts'
import { hold } from '../../../src/client/index.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import type * as NodeModule from '../../../src/node/index.ts'
import { get, NodeSandbox } from '../../support/processes/harness.ts'

const { createNode } = (await import(
  new URL('../../../dist/node/index.js', import.meta.url).href
)) as typeof NodeModule

const FREE = { listen: ['/ip4/127.0.0.1/tcp/0'], http: '127.0.0.1:0' }

test('an embedded node serves its local client and HTTP requests', async () => {
  await using sandbox = new NodeSandbox()
  const options = { ...FREE, data: sandbox.directory, bootstrap: true, partitions: 4 }
  const node = await createNode(options)
  await node.ready
  expect(await node.kv.put('key', { a: 1 })).toEqual({ revision: 1 })
  expect(await node.kv.get('key')).toEqual({ a: 1 })
  expect(await get(node.http?.origin ?? '', 'key')).toEqual({ status: 200, text: '{"a":1}' })
  await expect(createNode(options)).rejects.toThrow(/in use by another node of this process/)
  await node.stop()
  await node.stop()
  await expect(node.kv.get('key')).rejects.toMatchObject({ code: 'closed' })

  const again = await createNode(options)
  await again.ready
  expect(await again.kv.get('key')).toEqual({ a: 1 })
  await again.kv.close()
})

test('stop() completes pending writes and releases locks', async () => {
  await using sandbox = new NodeSandbox()
  const data = sandbox.directory
  const node = await createNode({ ...FREE, http: 'off', data, bootstrap: true, partitions: 4 })
  await node.ready
  const lock = await node.kv.lock('job', { ttl: 600_000 })
  const writes = Array.from({ length: 50 }, (_, i) => node.kv.put(`key ${i}`, i))
  await Promise.all([...writes, node.stop()])
  expect(lock.signal.aborted).toBe(true)
  const again = await createNode({ ...FREE, http: 'off', data })
  await again.ready
  await using free = await again.kv.lock('job')
  expect(free.token).toBeGreaterThan(lock.token)
  await again.stop()
})

test('stop() returns running jobs to their queue without using an attempt', async () => {
  await using sandbox = new NodeSandbox()
  const options = { ...FREE, http: 'off', data: sandbox.directory, bootstrap: true, partitions: 1 }
  const seen: unknown[] = []
  for (let run = 0; run < 2; run++) {
    await using node = await createNode(options)
    await node.ready
    const jobs = queue(node.kv, 'q')
    await jobs.add(1, { key: 'only' })
    await jobs.work({ onError: (error) => seen.push(error) }, ({ attempt, signal }) => {
      seen.push(attempt)
      void node.stop()
      signal.throwIfAborted()
    })
  }
  expect(seen).toEqual([1, 1])
})

test('changed bootstrap settings are ignored with a warning', async () => {
  await using sandbox = new NodeSandbox()
  const lines: unknown[] = []
  const logger: Logger = {
    log: (level, event, fields) => level === 'warn' && lines.push([event, fields])
  }
  const options = { ...FREE, data: sandbox.directory, bootstrap: true, logger }
  const restarts = [{ partitions: 4 }, { partitions: 4, replicas: 3 }, {}, { partitions: 8 }]
  for (const settings of restarts) {
    const node = await createNode({ ...options, ...settings })
    await node.ready
    await node.stop()
  }
  const advice = 'partitions can be given only for a new cluster'
  expect(lines).toEqual([['settings ignored', { partitions: 4, advice }]])
})

test('invalid options reject and leave no resources open', async () => {
  await using sandbox = new NodeSandbox()
  const options = { ...FREE, data: sandbox.directory }
  await expect(createNode({ ...options, partitions: 3 })).rejects.toThrow(/power of two/)
  const malformed = ['/ip4/127.0.0.1/tcp/1/p2p/xyz']
  await expect(createNode({ ...options, seeds: malformed })).rejects.toThrow(
    /seed: must be HOST:PORT/
  )
  const announce = createNode({ ...options, announce: malformed })
  await expect(announce).rejects.toThrow(/announce: must be HOST:PORT/)
  const log: string[] = []
  const logger: Logger = { log: (level, event) => level === 'warn' && log.push(event) }
  const node = await createNode({ ...options, logger })
  expect(log).toEqual(['node belongs to no cluster'])
  const port = Number(node.http?.port)
  const other = { ...options, data: `${sandbox.directory}/other`, http: `127.0.0.1:${port}` }
  await expect(createNode(other)).rejects.toThrow(/cannot listen on 127.0.0.1/)
  const second = await createNode({ ...other, http: 'off' })
  await Promise.all([node.stop(), second.stop()])
  await expect(node.ready).rejects.toThrow(/stopped/)
})

test('after a disk failure, calls reject in time and the process survives', async () => {
  await using sandbox = new NodeSandbox()
  const failed = Promise.withResolvers<string>()
  const onFatal = (fault: Error): void => failed.resolve(fault.message)
  const options = { ...FREE, data: sandbox.directory, bootstrap: true, onFatal }
  const node = await createNode({ ...options, partitions: 1, replicas: 1 })
  await node.ready
  const lock = await node.kv.lock('job', { ttl: 1_000 })
  const lost = once(lock.signal, 'abort')
  // Block the temporary file to which the next cluster map is written.
  mkdirSync(join(sandbox.directory, 'log', 'cluster-map.next~'))
  const change = { method: 'PATCH', body: '{"replicas":2}' }
  const changed = fetch(new URL('/v1/cluster', node.http), change).catch(() => undefined)
  expect(await failed.promise).toMatch(/cluster-map/)
  const calls = [node.kv.get('a', { timeout: 500 }), node.kv.put('a', 1, { timeout: 500 })]
  for (const call of await Promise.allSettled(calls)) expect(call.status).toBe('rejected')
  const scan = async (): Promise<void> => {
    for await (const _ of node.kv.scan({ prefix: '', timeout: 500, consistency: 'eventual' }));
  }
  await expect(scan()).rejects.toMatchObject({ outcome: 'not_applied' })
  await lost
  await changed
  await node.stop()
})

test('a node keeps running if another cluster takes the address of a member', async () => {
  await using sandbox = new NodeSandbox()
  const two = { http: 'off', partitions: 1, replicas: 2 }
  const [a, b, other] = ['a', 'b', 'other'].map((name) => join(sandbox.directory, name))
  const first = await createNode({ ...FREE, ...two, data: a ?? '', bootstrap: true, expect: 2 })
  const second = await createNode({ ...FREE, ...two, data: b ?? '', seeds: [first.p2p] })
  await Promise.all([first.ready, second.ready])
  await Promise.all([first.stop(), second.stop()])
  const listen = [first.p2p.replace(/\/p2p\/.*$/, '')]
  const foreignNode = await createNode({ http: 'off', data: other ?? '', listen, bootstrap: true })
  await foreignNode.ready
  const refused = Promise.withResolvers<void>()
  const logger: Logger = {
    log: (_, event) => {
      if (event === 'peer refused') refused.resolve()
    }
  }
  const onFatal = (fault: Error): void => refused.reject(fault)
  const again = await createNode({ ...FREE, ...two, data: b ?? '', logger, onFatal })
  await refused.promise
  await Promise.all([again.stop(), foreignNode.stop()])
})

test.each(['stop', 'close'])('%s() keeps a lock until its callback has ended', async (way) => {
  await using sandbox = new NodeSandbox()
  const options = { ...FREE, data: sandbox.directory, bootstrap: true, partitions: 1 }
  const node = await createNode(options)
  await node.ready
  const started = Promise.withResolvers<void>()
  const statuses: unknown[] = []
  const holding = hold(node.kv, 'leader', { ttl: 600_000 }, async ({ signal }) => {
    started.resolve()
    await once(signal, 'abort')
    for (let i = 0; i < 20; i++)
      statuses.push(await (await fetch(new URL('/v1/locks/leader', node.http))).json())
  })
  await started.promise
  const waiting = hold(node.kv, 'leader', {}, () => statuses.push('the waiter runs'))
  await Promise.all([way === 'stop' ? node.stop() : node.kv.close(), holding, waiting])
  expect(statuses).toMatchObject(Array(20).fill({ held: true }))
  await expect(hold(node.kv, 'leader')).rejects.toMatchObject({ outcome: 'not_applied' })
  await using again = await createNode(options)
  await again.ready
  expect(await again.kv.lockStatus('leader')).toMatchObject({ held: false })
})
