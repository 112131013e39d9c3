import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { Aedes, type PublishPacket } from 'aedes'
import { connect, type KeyMesh } from 'keymesh'
import { emitter, persistence } from 'keymesh/aedes'
import { fixedPorts, ProcessCluster } from '../../process-cluster.ts'
import type { Sandbox } from '../../sandbox.ts'
import { accept, type Reading } from './pipeline.ts'

const CALL_MS_MAX = 60_000

/** A gateway: an MQTT broker with a KeyMesh cluster of one node. */
export interface Edge {
  readonly kv: KeyMesh
  readonly mqttUrl: string
  /** Kills the node with SIGKILL and starts it again. */
  restartNode(): Promise<void>
  close(): Promise<void>
}

export async function startEdge(sandbox: Sandbox): Promise<Edge> {
  const options = { name: 'edge', nodes: 1, partitions: 1, portsOf: await fixedPorts(1) }
  const cluster = await new ProcessCluster(sandbox, options).start()
  await cluster.run('cluster', 'set', 'history', '24h')
  const kv = await connect({ seeds: cluster.seeds, timeout: CALL_MS_MAX })
  const store = async (packet: PublishPacket) => await accept(kv, parseReading(packet))
  const broker = await Aedes.createBroker({
    mq: emitter(kv),
    persistence: persistence(kv),
    // PUBACK waits for this hook, and an error prevents it.
    authorizePublish: (_, packet, done) => void store(packet).then(() => done(), done)
  })
  const server = createServer({ noDelay: true }, (socket) => broker.handle(socket))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    kv,
    mqttUrl: `mqtt://127.0.0.1:${(server.address() as AddressInfo).port}`,
    restartNode: async () => {
      await cluster.kill(0)
      await cluster.restart(0)
    },
    close: async () => {
      server.close()
      await new Promise<void>((resolve) => broker.close(resolve))
      await kv.close()
    }
  }
}

function parseReading({ topic, payload }: PublishPacket): Reading {
  const device = /^sensors\/([\w-]+)$/.exec(topic)?.[1]
  const { time, value } = JSON.parse(payload.toString())
  if (device && Number.isSafeInteger(time) && Number.isFinite(value)) return { device, time, value }
  throw new Error('a reading needs the topic sensors/DEVICE and the payload {"time":MS,"value":N}')
}
