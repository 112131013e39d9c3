import { execFile, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import process from 'node:process'
import { promisify } from 'node:util'
import { connectAsync, connect as connectMqtt, type IClientOptions } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const ODD_TOPICS = [
  '/',
  'a//b',
  ' ',
  '\ufeffa',
  '__proto__',
  '{x}/}',
  '%7D',
  'ü/😀',
  'x'.repeat(2_048)
]
const SESSION = { clientId: '{display}%', clean: false, reconnectPeriod: 0 }

/** Starts a node, and returns its client address and a token that admits only to `mqtt/`. */
async function startCluster(sandbox: NodeSandbox): Promise<string[]> {
  const [seed = '', address = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`)
  const flags = `--bootstrap --partitions 4 --listen ${seed} --client-listen ${address}`.split(' ')
  const data = join(sandbox.directory, 'node')
  await sandbox.run('node', [...flags, '--http', '127.0.0.1:0', '--data', data]).ready(READY_MS_MAX)
  const keymesh = (line: string) =>
    promisify(execFile)(process.execPath, ['bin/keymesh.js', ...line.split(' '), '--seed', seed])
  await keymesh('role add brokers --read mqtt/ --write mqtt/')
  return [address, (await keymesh('user add broker --role brokers')).stdout.trim()]
}

async function startBroker(args: string[]) {
  const child = fork('test/processes/mqtt/broker-process.ts', args, { execArgv: ['--no-warnings'] })
  onTestFinished(() => void child.kill('SIGKILL'))
  const [url] = await once(child, 'message')
  const connect = (options: IClientOptions) => connectAsync(url, { reconnectPeriod: 0, ...options })
  return { child, url, connect }
}

test('sessions and wills outlive a killed broker, with a role on the prefix only', async () => {
  await using sandbox = new NodeSandbox()
  const access = await startCluster(sandbox)
  const [a, b] = await Promise.all([startBroker([...access, 'a']), startBroker([...access, 'b'])])
  await (await b.connect(SESSION)).subscribeAsync('#', { qos: 2 })
  for (const topic of ['$SYS/refused', 'will']) {
    await b.connect({ will: { topic, payload: 'gone', qos: 1 } })
  }
  b.child.kill('SIGKILL')
  await once(b.child, 'exit')
  const sensor = await a.connect({})
  for (const topic of ODD_TOPICS) await sensor.publishAsync(topic, '1', { qos: 2, retain: true })
  const topics: string[] = []
  const display = connectMqtt(a.url, SESSION).on('message', (topic) => topics.push(topic))
  await expect.poll(() => new Set(topics)).toEqual(new Set([...ODD_TOPICS, 'will']))
  expect(topics.filter((topic) => topic !== 'will')).toEqual(ODD_TOPICS)
  await Promise.all([sensor.endAsync(), display.endAsync()])
  expect(a.child.exitCode).toBeNull()
})
