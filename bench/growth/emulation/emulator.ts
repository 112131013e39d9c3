import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import process from 'node:process'
import { UserError } from '../../../cluster/arguments.ts'

/** Sent to each process as a line of JSON, and acknowledged with an empty line. */
export interface Speed {
  readonly slowdown: number
  readonly isPaused: boolean
}

/**
 * Emulates a separate machine for each node of a cluster. A node's main thread, its syncs and all
 * clocks are slowed down by the same factor. The node then needs only a fraction of a core, but by
 * its own clock it runs at full speed.
 */
export class Emulator {
  readonly #sockets: Socket[] = []
  readonly #lost = Promise.withResolvers<UserError>()
  readonly #server = createServer((socket) => {
    const onLost = (): void => this.#lost.resolve(new UserError('an emulated process has exited'))
    this.#sockets.push(socket.on('error', onLost).on('close', onLost))
  })
  readonly #syncMs: number
  #slowdown = 1

  /** `syncMs` is the duration of a disk sync in emulated time. */
  constructor(syncMs: number) {
    this.#syncMs = syncMs
  }

  async start(): Promise<this> {
    await once(this.#server.listen(0, '127.0.0.1').unref(), 'listening')
    return this
  }

  /** The module that a process must import first, to slow its whole machine or only its clocks. */
  preloadFor(slowed: 'machine' | 'clocks'): string {
    const { port } = this.#server.address() as AddressInfo
    const query = `slowed=${slowed}&port=${port}&syncMs=${this.#syncMs}`
    return new URL(`./preload.ts?${query}`, import.meta.url).href
  }

  async resume(pids: readonly number[], slowdown: number): Promise<void> {
    this.#slowdown = slowdown
    for (const pid of pids) process.kill(pid, 'SIGCONT')
    await this.#broadcast({ slowdown, isPaused: false })
  }

  /** Stops the clocks before the processes, so that the pause causes no elections. */
  async pause(pids: readonly number[]): Promise<void> {
    await this.#broadcast({ slowdown: this.#slowdown, isPaused: true })
    for (const pid of pids) process.kill(pid, 'SIGSTOP')
  }

  async #broadcast(speed: Speed): Promise<void> {
    for (const socket of this.#sockets) socket.write(`${JSON.stringify(speed)}\n`)
    const acknowledged = Promise.all(this.#sockets.map((socket) => once(socket, 'data')))
    const result = await Promise.race([acknowledged, this.#lost.promise])
    if (result instanceof UserError) throw result
  }
}
