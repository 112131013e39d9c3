import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { expect, test } from 'vitest'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const FILES_MAX = 512

test.runIf(process.platform === 'linux')('Redis clients leave files for the node', async () => {
  await using sandbox = new NodeSandbox()
  const addresses = ['--listen', '--http', '--redis'].flatMap((flag) => [flag, '127.0.0.1:0'])
  const args = ['--data', join(sandbox.directory, 'data'), '--bootstrap', ...addresses]
  const node = sandbox.run('node', args, { launcher: ['prlimit', `--nofile=${FILES_MAX}`] })
  const http = await node.ready(READY_MS_MAX)
  const url = new URL(await node.listening('redis'))
  const redis = new Redis(url.href)
  const sockets: Socket[] = []
  try {
    expect(await redis.config('GET', 'maxclients')).toEqual(['maxclients', '56'])
    const replies = new Set<string>()
    for (let i = 0; i < 2 * FILES_MAX; i++) {
      const socket = connect(Number(url.port), url.hostname)
      sockets.push(socket.on('data', (reply) => replies.add(String(reply))))
      await once(socket, 'connect')
    }
    await expect.poll(() => [...replies]).toEqual(['-ERR max number of clients reached\r\n'])
    expect(await redis.set('key', 'value')).toBe('OK')
    expect((await fetch(`${http}/readyz`)).status).toBe(200)
  } finally {
    for (const socket of sockets) socket.destroy()
    redis.disconnect()
  }
})
