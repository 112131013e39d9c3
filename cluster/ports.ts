import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type Server } from 'node:net'

/** Below the ephemeral range, so no outgoing connection takes the port of a stopped node. */
const PORT_MIN = 10_000
const PORT_MAX = 30_000

/** Returns loopback ports that are free now. The ports are not reserved. */
export async function freePorts(count: number): Promise<number[]> {
  const servers: Server[] = []
  const found: number[] = []
  while (found.length < count) {
    const port = randomInt(PORT_MIN, PORT_MAX)
    const server = createServer()
    if (!(await isFree(server, port))) continue
    servers.push(server)
    found.push(port)
  }
  for (const server of servers) server.close()
  return found
}

/** Like `freePorts`, but returns the first of `count` consecutive ports. */
export async function freePortRange(count: number): Promise<number> {
  for (;;) {
    const first = randomInt(PORT_MIN, PORT_MAX - count)
    const servers = Array.from({ length: count }, () => createServer())
    const free = await Promise.all(servers.map((server, i) => isFree(server, first + i)))
    for (const server of servers) server.close()
    if (!free.includes(false)) return first
  }
}

async function isFree(server: Server, port: number): Promise<boolean> {
  server.listen(port, '127.0.0.1')
  try {
    await once(server, 'listening')
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return false
    throw error
  }
}
