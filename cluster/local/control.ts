import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { UserError } from '../arguments.ts'
import { readJson } from './topology.ts'

// `--stop` reaches a running cluster through a loopback port and a secret, both stored in the data
// directory. A stored process id would be unsafe, because the system reuses ids.

const FILE = 'running.json'

interface ControlFile {
  readonly port: number
  readonly secret: string
}

/** Calls `stop` on a stop request. Closing the connection signals that the cluster has stopped. */
export async function openControl(data: string, stop: () => void): Promise<{ close(): void }> {
  const secret = randomBytes(16).toString('hex')
  const sockets = new Set<Socket>()
  const server = createServer((socket) => {
    sockets.add(socket)
    socket.on('error', () => sockets.delete(socket))
    socket.once('data', (bytes) => {
      if (bytes.toString() === secret) stop()
    })
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = server.address()
  const port = typeof address === 'object' && address !== null ? address.port : 0
  const control: ControlFile = { port, secret }
  const file = join(data, FILE)
  writeFileSync(file, JSON.stringify(control), { mode: 0o600 })
  return {
    close: () => {
      rmSync(file, { force: true })
      server.close()
      for (const socket of sockets) socket.destroy()
    }
  }
}

export async function isRunning(data: string): Promise<boolean> {
  const socket = await dial(data)
  socket?.destroy()
  return socket !== undefined
}

/** Returns false if no cluster is running on `data`. */
export async function stopRunning(data: string): Promise<boolean> {
  const socket = await dial(data)
  if (socket === undefined) return false
  socket.write(readControlFile(data)?.secret ?? '')
  await once(socket.resume(), 'close')
  return true
}

async function dial(data: string): Promise<Socket | undefined> {
  const control = readControlFile(data)
  if (control === undefined) return undefined
  const socket = connect(control.port, '127.0.0.1')
  return await new Promise((resolve) => {
    socket.once('connect', () => resolve(socket))
    socket.once('error', () => resolve(undefined))
  })
}

function readControlFile(data: string): ControlFile | undefined {
  const file = join(data, FILE)
  if (!existsSync(file)) return undefined
  const remedy = 'stop any nodes that use this directory, then delete the file'
  const control = readJson(file, remedy) as Partial<ControlFile>
  const { port = 0, secret } = control
  const isValid = Number.isInteger(port) && port > 0 && port < 65_536
  if (!isValid || typeof secret !== 'string') throw new UserError(`${file} is damaged: ${remedy}`)
  return { port, secret }
}
