import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setInterval } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'

export type Part = string | Uint8Array

export interface SendOptions {
  readonly bytesPerSecond?: number
  /** The certificate to trust. Without one, the connection does not use TLS. */
  readonly ca?: string | Buffer
}

export const times = <T>(count: number, run: (i: number) => T): Promise<Awaited<T>[]> =>
  Promise.all(Array.from({ length: count }, (_, i) => run(i)))

export function command(...argv: readonly Part[]): Part[] {
  return [`*${argv.length}\r\n`, ...argv.flatMap((it) => [`$${it.length}\r\n`, it, '\r\n'])]
}

export function httpRequest(method: string, url: string, body: Part, isChunked = false): Part[] {
  const { host, pathname, search } = new URL(url)
  const head = `${method} ${pathname}${search} HTTP/1.1\r\nhost: ${host}\r\n`
  if (!isChunked) return [`${head}content-length: ${body.length}\r\n\r\n`, body]
  const start = `${head}transfer-encoding: chunked\r\n\r\n${body.length.toString(16)}\r\n`
  return [start, body, '\r\n0\r\n\r\n']
}

export const joined = (parts: readonly Part[]): Buffer =>
  Buffer.concat(parts.map((part) => Buffer.from(part)))

/** Opens a connection, and sends `parts` in the background. */
export function send(url: string, parts: readonly Part[], options: SendOptions = {}): Socket {
  const { bytesPerSecond, ca } = options
  const { hostname: host, port } = new URL(url)
  const address = { host, port: Number(port) }
  const socket = ca === undefined ? connect(address) : connectTls({ ...address, ca })
  // `replyOf` shows a failure as a missing reply.
  socket.on('error', () => {})
  if (bytesPerSecond === undefined) for (const part of parts) socket.write(part)
  else void sendSlowly(socket, parts, bytesPerSecond / 10)
  return socket
}

async function sendSlowly(socket: Socket, parts: readonly Part[], step: number): Promise<void> {
  const rest = parts.map((part) => (typeof part === 'string' ? Buffer.from(part) : part))
  for await (const _ of setInterval(100)) {
    const part = rest.shift()
    if (part === undefined || socket.destroyed) return
    socket.write(part.subarray(0, step))
    if (part.length > step) rest.unshift(part.subarray(step))
  }
}

/** What has arrived once it has `lines` lines, or the connection has closed. */
export function replyOf(socket: Socket, lines = Number.POSITIVE_INFINITY): Promise<string> {
  let text = ''
  return new Promise((resolve) => {
    socket.on('close', () => resolve(text)).on('end', () => resolve(text))
    socket.on('data', (chunk) => {
      text += chunk
      if (text.split('\r\n').length > lines) resolve(text)
    })
  })
}

/** A proxy for a port on this machine, which passes on only the first `bytesMax` of each sender. */
export async function stallingProxy(port: number, bytesMax: number) {
  const sockets: Socket[] = []
  let limit = bytesMax
  const freeze = (): void => {
    limit = 0
  }
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1')
    sockets.push(near, far)
    for (const socket of [near, far]) socket.on('error', () => socket.destroy())
    far.pipe(near)
    near.on('data', (chunk) => near.bytesRead <= limit && far.write(chunk))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const close = (): void => {
    server.close()
    for (const socket of sockets) socket.destroy()
  }
  return { port: (server.address() as AddressInfo).port, freeze, [Symbol.dispose]: close }
}
