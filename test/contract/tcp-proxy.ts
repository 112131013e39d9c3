import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

type Transform = (bytes: Buffer) => Uint8Array

/** A way to a listener on loopback, by which tests break or change what passes. */
export interface TcpProxy {
  /** A multiaddr without a peer id. */
  readonly address: string
  /** The connections that stand. */
  readonly open: ReadonlySet<Socket>
  close(): void
}

/** `passes` is asked for each connection: what goes to the listener, and what comes from it. */
export async function tcpProxy(
  listener: string,
  createTransforms: () => readonly [to: Transform, from: Transform] = () => [(bytes) => bytes, (bytes) => bytes]
): Promise<TcpProxy> {
  const port = Number(/\/tcp\/(\d+)/.exec(listener)?.[1])
  const open = new Set<Socket>()
  const server = createServer((downstream) => {
    const upstream = connect(port, '127.0.0.1')
    const [to, from] = createTransforms()
    open.add(downstream)
    downstream.on('data', (bytes) => upstream.write(to(bytes)))
    upstream.on('data', (bytes) => downstream.write(from(bytes)))
    downstream.on('close', () => {
      open.delete(downstream)
      upstream.destroy()
    })
    upstream.on('close', () => downstream.destroy())
    for (const socket of [downstream, upstream]) socket.on('error', () => undefined)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const address = `/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}`
  return { address, open, close: () => server.close() }
}
