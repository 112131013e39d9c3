import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { KeyMesh } from 'keymesh'
import { copy } from 'keymesh/copy'
import { connectAsync, type MqttClient } from 'mqtt'
import { UserError } from '../../arguments.ts'
import type { ProcessCluster } from '../../process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../sandbox.ts'
import {
  connectTo,
  isRetryable,
  killLastNode,
  NODES,
  restartLastNode,
  startDemoCluster
} from '../demo-cluster.ts'
import { formatCount } from '../progress.ts'
import { type Audit, audit } from './audit.ts'
import { type Edge, startEdge } from './edge.ts'
import { Link } from './link.ts'
import { READINGS, type Reading, rollUp, UPLOAD } from './pipeline.ts'

// `npm run demo:sensors` publishes readings over MQTT to a gateway, which copies them to a
// central cluster. The link between the two is cut, and a node is killed on each side.

const SENSORS = 20
const READINGS_MIN = 100
const READINGS_MAX = 1_000_000
const START_TIME = Date.UTC(2026, 0, 1)
const POLL_MS = 100

/** Sensors that each measure once per second, replayed as fast as the gateway acknowledges. */
class Sensors {
  readonly acknowledged: Reading[] = []
  readonly #clients: readonly MqttClient[]
  readonly #count: number

  constructor(clients: readonly MqttClient[], count: number) {
    this.#clients = clients
    this.#count = count
  }

  /** Resolves when this fraction of all readings is acknowledged. */
  async publishUntil(fraction: number): Promise<void> {
    const [start, end] = [this.acknowledged.length, Math.round(this.#count * fraction)]
    const publish = async (first: number): Promise<void> => {
      const device = `sensor-${first % SENSORS}`
      const client = this.#clients[first % SENSORS] as MqttClient
      for (let i = first; i < end; i += SENSORS) {
        const [time, value] = [START_TIME + Math.floor(i / SENSORS) * 1_000, 150 + ((i * 37) % 101)]
        await client.publishAsync(`sensors/${device}`, JSON.stringify({ time, value }), { qos: 1 })
        this.acknowledged.push({ device, time, value })
      }
    }
    await Promise.all(this.#clients.map((_, i) => publish(start + i)))
  }
}

async function main(sandbox: Sandbox): Promise<number> {
  const count = parseReadingCount()
  const [cluster, edge] = await Promise.all([startDemoCluster(sandbox), startEdge(sandbox)])
  const centre = await connectTo(cluster.seeds)
  const link = await new Link(cluster.urls[0] ?? '').open()
  const uplink = await connectTo([link.seed])
  const clients = await Promise.all(
    Array.from({ length: SENSORS }, () => connectAsync(edge.mqttUrl))
  )
  const sensors = new Sensors(clients, count)
  console.log(`${SENSORS} MQTT sensors, a gateway with one node, and a centre with ${NODES} nodes`)
  const published = publishWithFaults(sensors, edge, link, { cluster, kv: centre })
  await drain(() => rollUp(centre), upload(edge.kv, uplink, published))
  const result = await audit(centre, sensors.acknowledged)
  printAudit(sensors.acknowledged.length, result)
  await Promise.all(clients.map((client) => client.endAsync()))
  await Promise.all([edge.close(), uplink.close(), centre.close()])
  return result.discrepancies.length === 0 ? 0 : 1
}

async function publishWithFaults(
  sensors: Sensors,
  edge: Edge,
  link: Link,
  { cluster, kv }: { readonly cluster: ProcessCluster; readonly kv: KeyMesh }
) {
  const report = async (event: string): Promise<void> => {
    const size = await kv.count({ prefix: READINGS })
    const [all, stored] = [sensors.acknowledged.length, size].map((n) => formatCount(n).padStart(7))
    console.log(`  ${all} acknowledged, ${stored} at the centre: ${event}`)
  }
  await sensors.publishUntil(0.2)
  await Promise.all([link.cutAtNextReply(), sensors.publishUntil(0.25)])
  await report('the link is cut')
  await sensors.publishUntil(0.5)
  await report("the gateway's node is killed (SIGKILL) and restarted")
  await Promise.all([sensors.publishUntil(0.75), edge.restartNode()])
  await report('the link is restored')
  link.restore()
  await sensors.publishUntil(0.85)
  await report('a node of the centre is killed (SIGKILL) and restarted')
  killLastNode(cluster)
  await Promise.all([sensors.publishUntil(1), restartLastNode(cluster)])
}

/** Copies the outbox until `input` has ended, and then the rest. */
async function upload(edge: KeyMesh, centre: KeyMesh, input: Promise<void>): Promise<void> {
  const ended = new AbortController()
  await Promise.all([
    copy(edge, centre, { ...UPLOAD, signal: ended.signal }),
    input.finally(() => ended.abort())
  ])
  await copy(edge, centre, { ...UPLOAD, once: true })
}

/** Repeats `step` until it finds nothing to do after `input` has ended. */
async function drain(step: () => Promise<number>, input: Promise<void>): Promise<void> {
  let hasEnded = false
  const repeat = async (): Promise<void> => {
    for (;;) {
      const isLast = hasEnded
      try {
        if ((await step()) > 0) continue
        if (isLast) return
      } catch (error) {
        if (!isRetryable(error)) throw error
      }
      await delay(POLL_MS)
    }
  }
  const ended = input.then(() => {
    hasEnded = true
  })
  await Promise.all([ended, repeat()])
}

function printAudit(
  acknowledged: number,
  { stored, counted, minutes, discrepancies }: Audit
): void {
  console.log(`
acknowledged: ${formatCount(acknowledged)}
stored:       ${formatCount(stored)}
rolled up:    ${formatCount(counted)} in ${formatCount(minutes)} totals by sensor and minute`)
  for (const discrepancy of discrepancies) console.log(`  ${discrepancy}`)
  if (discrepancies.length === 0) console.log('no reading is missing or counted twice')
}

function parseReadingCount(): number {
  const { values } = parseArgs({ options: { readings: { type: 'string', default: '12000' } } })
  const count = Number(values.readings)
  if (/^\d+$/.test(values.readings) && count >= READINGS_MIN && count <= READINGS_MAX) return count
  const range = `from ${READINGS_MIN} to ${READINGS_MAX}`
  throw new UserError(`--readings must be an integer ${range}; got ${values.readings}`)
}

await runInSandbox(main)
