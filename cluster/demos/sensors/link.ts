import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { pipeline } from 'node:stream'

/** The gateway's line to the centre: a TCP proxy that can be cut. */
export class Link {
  readonly #centre: URL
  readonly #sockets = new Set<Socket>()
  readonly #server = createServer((socket) => this.#accept(socket))
  #onCut: (() => void) | undefined
  #isCut = false

  constructor(centreUrl: string) {
    this.#centre = new URL(centreUrl)
  }

  async open(): Promise<this> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return this
  }

  /** Cuts the link at the worst moment: the centre has acted, and its reply is lost. */
  cutAtNextReply(): Promise<void> {
    return new Promise((resolve) => {
      this.#onCut = resolve
    })
  }

  restore(): void {
    this.#isCut = false
  }

  /** A client with this seed uses one WebSocket, so it cannot bypass the proxy. */
  get seed(): string {
    return `ws://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  #accept(socket: Socket): void {
    if (this.#isCut) return void socket.destroy()
    const upstream = connect(Number(this.#centre.port), this.#centre.hostname)
    upstream.on('data', () => this.#cutIfRequested())
    this.#sockets.add(socket)
    pipeline(socket, upstream, socket, () => this.#sockets.delete(socket))
  }

  #cutIfRequested(): void {
    if (this.#onCut === undefined) return
    this.#isCut = true
    for (const socket of this.#sockets) socket.destroy()
    this.#onCut()
    this.#onCut = undefined
  }
}
