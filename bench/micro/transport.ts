import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'
import type { Transport } from '../../src/base/transport/transport.ts'
import { rounded } from '../rig/figures.ts'
import type { Section } from './measure.ts'
import { cpuMicros, handlers, openTransport } from './transport-end.ts'

// Round trips of 200 bytes between two processes, at several concurrency levels.

const DEPTHS = [1, 16, 64, 256]
const FRAME = new Uint8Array(200)
const COLUMNS = ['messages/s', 'CPU us, asking', 'CPU us, answering']
const ECHO = new URL('./transport-echo.ts', import.meta.url).pathname

/** The echo process. */
interface Other {
  readonly address: string
  cpuMicros(): Promise<number>
  end(): Promise<void>
}

async function start(): Promise<Other> {
  const args = ['--no-warnings', ECHO]
  const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
  const line = async (): Promise<string> => String((await lines.next()).value)
  return {
    address: await line(),
    cpuMicros: async () => {
      child.stdin.write('\n')
      return Number(await line())
    },
    end: async () => {
      child.stdin.end()
      await once(child, 'exit')
    }
  }
}

/** Keeps a constant number of frames in flight while `going` is set. */
class Sender {
  answered = 0
  going = false
  readonly #transport: Transport
  #peer = ''

  constructor(transport: Transport) {
    this.#transport = transport
  }

  async link(address: string): Promise<void> {
    await new Promise<void>((resolve) => {
      const answer = (): void => {
        this.answered++
        if (this.going) this.request(1)
      }
      const up = (link: { readonly peer: string }): void => {
        this.#peer = link.peer
        resolve()
      }
      this.#transport.start(handlers(answer, up))
      this.#transport.dial(address)
    })
  }

  request(count: number): void {
    for (let i = 0; i < count; i++) this.#transport.send(this.#peer, [FRAME])
  }
}

async function round(
  sender: Sender,
  other: Other,
  depth: number,
  seconds: number
): Promise<number[]> {
  const [own, theirs] = [cpuMicros(process.cpuUsage()), await other.cpuMicros()]
  const begin = performance.now()
  sender.answered = 0
  sender.going = true
  sender.request(depth)
  await setTimeout(seconds * 1_000)
  sender.going = false
  const count = sender.answered
  const rate = (count * 1_000) / (performance.now() - begin)
  const spent = [cpuMicros(process.cpuUsage()) - own, (await other.cpuMicros()) - theirs]
  // Lets the frames in flight drain before the next round.
  await setTimeout(50)
  return [rate, ...spent.map((micros) => micros / count)].map(rounded)
}

export async function transportSections(seconds: number): Promise<Section[]> {
  const other = await start()
  const transport = await openTransport([])
  const sender = new Sender(transport)
  await sender.link(other.address)
  const rows: Section['rows'][number][] = []
  for (const depth of DEPTHS) {
    await round(sender, other, depth, seconds / 4) // warms up
    rows.push({ name: `${depth} in flight`, values: await round(sender, other, depth, seconds) })
  }
  await new Promise<void>((resolve) => transport.stop(resolve))
  await other.end()
  const title = 'Transport: a frame of 200 bytes to another process and back, batched per turn'
  return [{ title, columns: COLUMNS, rows }]
}
