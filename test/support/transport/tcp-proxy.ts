import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

type Transform = (bytes: Buffer) => Uint8Array

/** A loopback proxy with which tests break connections or alter their bytes. */
export interface TcpProxy {
  /** A multiaddr without a peer id. */
  readonly address: string
  readonly open: ReadonlySet<Socket>
  /** Delays the bytes to the listener on the open connections, until the result is called. */
  delay(): () => void
  close(): void
}

/** `createTransforms` is called per connection, for the bytes to and from the listener. */
export async function tcpProxy(
  listener: string,
  createTransforms: () => readonly [to: Transform, from: Transform] = () => [
    (bytes) => bytes,
    (bytes) => bytes
  ]
): Promise<TcpProxy> {
  const port = Number(/\/tcp\/(\d+)/.exec(listener)?.[1])
  const open = new Set<Socket>()
  const upstreams = new WeakMap<Socket, Socket>()
  const server = createServer((downstream) => {
    const upstream = connect(port, '127.0.0.1')
    const [to, from] = createTransforms()
    open.add(downstream)
    upstreams.set(downstream, upstream)
    downstream.on('data', (bytes: Buffer) => upstream.write(to(bytes)))
    upstream.on('data', (bytes: Buffer) => downstream.write(from(bytes)))
    downstream.on('close', () => {
      open.delete(downstream)
      upstream.destroy()
    })
    upstream.on('close', () => downstream.destroy())
    for (const socket of [downstream, upstream]) socket.on('error', () => undefined)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const address = `/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}`
  const delay = (): (() => void) => {
    const delayed = [...open].map((downstream) => upstreams.get(downstream))
    for (const upstream of delayed) upstream?.cork()
    return () => {
      for (const upstream of delayed) upstream?.uncork()
    }
  }
  return { address, open, delay, close: () => server.close() }
}
