import { expect, test } from 'vitest'
import { connect, connectReader, livePrefix } from '../../../src/client/index.ts'
import { packTuple, unpackTuple } from '../../../src/layers/tables/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

interface Page {
  readonly entries: readonly { readonly id: string; readonly key: string }[]
}

test('binary keys stay apart in a reader, over HTTP and on the command line', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await node.ready(READY_MS_MAX)
  const seeds = await node.listening()
  const list = async (path: string) =>
    ((await (await fetch(`${url}/v1/${path}`)).json()) as Page).entries
  const keymesh = async (...args: string[]) =>
    (await runCommand([...args, '--timeout', '60s', '--seed', seeds])).stdout.toString()
  await using kv = await connect({ seeds, timeout: READY_MS_MAX })
  const numbers = [26, 1008, 1009, 1010]
  await kv.namespace('n:').batch(numbers.map((value) => ({ put: packTuple([value]), value })))

  await using reader = await connectReader({ seeds: url.replace('http', 'ws') })
  const live = livePrefix(reader.namespace('n:'), '')
  live.subscribe(() => {})
  await expect.poll(() => live.current.status, { timeout: READY_MS_MAX }).toBe('live')
  expect([...(live.current.data?.keys() ?? [])].flatMap(unpackTuple)).toEqual(numbers)
  for (const query of ['', '&delimiter=:']) {
    const entries = await list(`kv?encoding=base64url&prefix=bjo${query}`)
    const keys = entries.map(({ key }) => Buffer.from(key, 'base64url').subarray(2))
    expect(keys.flatMap(unpackTuple)).toEqual(numbers)
  }
  expect(await keymesh('scan')).toBe(numbers.map((n) => `n:[${n}]\t${n}\n`).join(''))

  await kv.batch(['t\x03abc/defg', 't\x03abc/defgh', 't\tb/c'].map((put) => ({ put, value: 1 })))
  expect(await list('kv?prefix=t&delimiter=/'), 'text is always divided').toEqual([])

  const dead = kv.namespace('queue/{q}/dead/')
  await dead.batch([0x80, 0x81, 0x82].map((value) => ({ put: Uint8Array.of(value), value })))
  const [first = '', second = ''] = (await list('queues/q/dead')).map(({ id }) => id)
  expect(await list(`queues/q/dead?after=${first}`)).toHaveLength(2)
  await fetch(`${url}/v1/queues/q/dead?id=${first}`, { method: 'DELETE' })
  await keymesh('queue', 'discard', 'q', second)
  expect(await dead.count()).toBe(1)
})
