import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { Aedes } from 'aedes'
import type { KeyMesh } from 'keymesh'
import { emitter, persistence } from 'keymesh/aedes'
import { connectAsync, type MqttClient } from 'mqtt'
import { formatCount } from '../../cluster/demos/progress.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { openClient, startKeyMesh } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- mqtt --seconds 4`: measures messages from a publisher at one broker to a
// subscriber at another, and the latency of small puts beside them.

const PAYLOAD_BYTES = 100
const IN_FLIGHT = 256
const PUT_PAUSE_MS = 20
const LOADS = [
  { name: 'QoS 0', qos: 0, clean: true },
  { name: 'QoS 1, clean session', qos: 1, clean: true },
  { name: 'QoS 1, persistent session', qos: 1, clean: false },
  { name: 'QoS 2, persistent session', qos: 2, clean: false }
] as const

interface Route {
  readonly publisher: MqttClient
  readonly subscriber: MqttClient
  readonly topic: string
  readonly qos: 0 | 1 | 2
}

const flags = readNumberFlags('mqtt', { seconds: secondsFlag(4) })

async function run(sandbox: Sandbox): Promise<number> {
  const ms = flags.seconds * 1_000
  console.log(`${machineLine(await machineOf(sandbox.directory))}\n`)
  const { seeds } = await startKeyMesh(sandbox, 3, 64)
  const [from, to, kv] = await Promise.all([
    startBroker(seeds),
    startBroker(seeds),
    openClient(seeds)
  ])
  const publisher = await connectTo(from, 'publisher', true)
  const rows: string[][] = []
  for (const { name, qos, clean } of LOADS) {
    const subscriber = await connectTo(to, name, clean)
    await subscriber.subscribeAsync(name, { qos })
    const route = { publisher, subscriber, topic: name, qos }
    // The first run warms up the code.
    await putsDuring(kv, send(route, IN_FLIGHT, ms))
    const single = await send(route, 1, ms)
    const loaded = send(route, IN_FLIGHT, ms)
    const puts = await putsDuring(kv, loaded)
    rows.push([name, formatCount((await loaded).perSecond), show(single.latencies), show(puts)])
    await subscriber.endAsync()
  }
  rows.push(['none', '', '', show(await putsDuring(kv, delay(ms)))])
  const head = ['messages', `per second, ${IN_FLIGHT} in flight`, 'one at a time: p50 / p99 ms']
  console.log(markdown([...head, 'put beside the load: p50 / p99 ms'], rows))
  return 0
}

async function startBroker(seeds: readonly string[]): Promise<string> {
  const kv = await openClient(seeds)
  const broker = await Aedes.createBroker({ mq: emitter(kv), persistence: persistence(kv) })
  const server = createServer({ noDelay: true }, (socket) => broker.handle(socket))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `mqtt://127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function connectTo(url: string, clientId: string, clean: boolean): Promise<MqttClient> {
  const client = await connectAsync(url, { clientId, clean })
  const socket = client.stream as Socket
  socket.setNoDelay().setMaxListeners(0)
  return client
}

/** A message is in flight until the subscriber has it. */
async function send({ publisher, subscriber, topic, qos }: Route, inFlight: number, ms: number) {
  const latencies = new Latencies()
  const startedAt = performance.now()
  const publish = (): void => {
    const payload = Buffer.alloc(PAYLOAD_BYTES)
    payload.writeDoubleBE(performance.now())
    publisher.publish(topic, payload, { qos })
  }
  let left = inFlight
  await new Promise<void>((resolve) => {
    subscriber.removeAllListeners('message').on('message', (_, payload) => {
      latencies.record(performance.now() - payload.readDoubleBE())
      if (performance.now() - startedAt < ms) publish()
      else if (--left === 0) resolve()
    })
    for (let i = 0; i < inFlight; i++) publish()
  })
  return { latencies, perSecond: (latencies.count / (performance.now() - startedAt)) * 1_000 }
}

async function putsDuring(kv: KeyMesh<Uint8Array>, work: Promise<unknown>): Promise<Latencies> {
  const latencies = new Latencies()
  const ended = work.then(() => true)
  do {
    const startedAt = performance.now()
    await kv.put(`small:${latencies.count}`, new Uint8Array(PAYLOAD_BYTES))
    latencies.record(performance.now() - startedAt)
  } while (!(await Promise.race([ended, delay(PUT_PAUSE_MS)])))
  return latencies
}

function show(latencies: Latencies): string {
  return `${latencies.at(0.5).toFixed(1)} / ${latencies.at(0.99).toFixed(1)}`
}

await runInSandbox(run, flags.dir)
