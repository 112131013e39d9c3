import { Redis } from 'ioredis'
import { freePorts } from '../../../cluster/ports.ts'
import { runCommand } from '../../support/processes/command.ts'
import { type NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

export type SampleNode = Awaited<ReturnType<typeof startSampleNode>>

export const numbered = (length: number): string[] => Array.from({ length }, (_, i) => `${i}`)

/** Starts a cluster of one node. The caller must disconnect `redis`. */
export async function startSampleNode(sandbox: NodeSandbox, name: string) {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const node = sandbox.start(name, ['--bootstrap', '--partitions', '2', '--redis', address])
  const http = await node.ready(READY_MS_MAX)
  const seed = await node.listening()
  const keymesh = async (...args: string[]) => {
    const run = await runCommand([...args, '--seed', seed, '--timeout', '60s'])
    return { ...run, stdout: run.stdout.toString() }
  }
  return { address, http, seed, keymesh, redis: new Redis(`redis://${address}`) }
}

/** Writes a key of each type, named after the type. */
export async function writeSamples(redis: Redis): Promise<void> {
  await Promise.all([
    redis.set('string', '"Grüße"', 'EX', 9000),
    redis.set('binary', Buffer.of(0xff)),
    redis.incrby('integer', '9223372036854775807'),
    redis.hset('hash', 'a', '1', '__proto__', '2'),
    redis.rpush('list', 'a', Buffer.of(0xff)),
    redis.sadd('{set}', 'a'),
    redis.zadd('zset', '-inf', 'a', 0.5, 'b'),
    redis.xadd('stream', '1-1', 'a', 'b')
  ])
}
