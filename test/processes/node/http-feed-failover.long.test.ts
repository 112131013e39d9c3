import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const ACCOUNTS = 20
const TRANSFERS = 60

interface Change {
  readonly key: string
  readonly value: string
  readonly previous?: { readonly value: string }
}

async function* batchesOf(response: Response) {
  expect(response.status).toBe(200)
  let rest = ''
  for await (const text of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    const blocks = (rest + text).split('\n\n')
    rest = blocks.pop() ?? ''
    for (const block of blocks) {
      const [, id, data = ''] = /^event: changes\nid: (.*)\ndata: (.*)/.exec(block) ?? []
      if (id !== undefined) yield { id, events: JSON.parse(data).events as Change[] }
    }
  }
}

test('a feed resumes on another node after a kill, with each transfer whole and once', async () => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 64 }).start()
  await cluster.setLogs(3)
  await cluster.run('cluster', 'set', 'history', '1h')
  const seeds = await Promise.all(cluster.nodes.map((node) => node.listening()))
  await using kv = await connect({ seeds, timeout: 60_000 })
  const [first, second] = cluster.urls.map((url) => `${url}/v1/changes?prefix=&timeout=60000`)
  const balances = new Map<string, string>()
  let [cursor, changes] = ['', 0]
  const read = async (response: Response, transfers: number): Promise<void> => {
    for await (const { id, events } of batchesOf(response)) {
      for (const { key, value, previous } of events) {
        expect(previous?.value).toBe(balances.get(key))
        balances.set(key, value)
      }
      expect([...balances.values()].reduce((sum, value) => sum + Number(value), 0)).toBe(0)
      cursor = id
      changes += events.length
      if (changes >= 2 * transfers) return
    }
  }
  const write = async (): Promise<void> => {
    for (let by = 1; by <= TRANSFERS; by++) {
      const [from, to] = [`account:${by % ACCOUNTS}`, `account:${(by + 7) % ACCOUNTS}`]
      await kv.txn({
        ops: [
          { increment: from, by: -by },
          { increment: to, by }
        ]
      })
    }
  }
  const response = await fetch(String(first))
  const writing = write()
  await read(response, TRANSFERS / 3)
  await cluster.kill(0)
  const resumed = await fetch(String(second), { headers: { 'last-event-id': cursor } })
  await Promise.all([read(resumed, 2 * TRANSFERS), writing.then(write)])
  expect(changes).toBe(4 * TRANSFERS)
})
