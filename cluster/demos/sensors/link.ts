import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { pipeline } from 'node:stream'
import type { Uplink, UplinkResult } from './pipeline.ts'

/** A request failed in a way that a later one may not. The centre may have applied it. */
export class LinkError extends Error {}

/** The gateway's line to the HTTP API of the centre: a TCP proxy that can be cut. */
export class Link implements Uplink {
  /** The number of readings that were sent although the centre already had them. */
  repeats = 0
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

  /** Cuts the link at the worst moment: the centre has committed, and its reply is lost. */
  cutAtNextReply(): Promise<void> {
    return new Promise((resolve) => {
      this.#onCut = resolve
    })
  }

  restore(): void {
    this.#isCut = false
  }

  async txn(request: Parameters<Uplink['txn']>[0]): Promise<UplinkResult> {
    const { port } = this.#server.address() as AddressInfo
    // The HTTP API takes values as text.
    const ops = request.ops.map((op) =>
      'put' in op ? { ...op, value: JSON.stringify(op.value) } : op
    )
    const init = { method: 'POST', body: JSON.stringify({ ...request, ops }) }
    const { status, text } = await fetch(`http://127.0.0.1:${port}/v1/txn`, init)
      .then(async (response) => ({ status: response.status, text: await response.text() }))
      .catch((cause) => Promise.reject(new LinkError('the centre is unreachable', { cause })))
    if ([409, 429, 503, 504].includes(status)) throw new LinkError(text)
    if (status !== 200) throw new Error(`the centre responded with ${status}: ${text}`)
    const result = JSON.parse(text) as UplinkResult
    this.repeats += result.failed?.length ?? 0
    return result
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
