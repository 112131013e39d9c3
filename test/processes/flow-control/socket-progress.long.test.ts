import { once } from 'node:events'
import net, { type AddressInfo, type Socket } from 'node:net'
import tls from 'node:tls'
import { expect, test } from 'vitest'
import { progressOf } from '../../../src/base/platform/socket-progress.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { MIB } from './limited-cluster.ts'
import { throttle } from './readers.ts'

// A slow reader would be closed as stalled if its progress within one write were invisible.

test.each(['TCP', 'TLS'])('progress within one large write is visible over %s', async (kind) => {
  await using sandbox = new NodeSandbox()
  const { cert, key } = createCertificate(sandbox.directory, 'server')
  const isTls = kind === 'TLS'
  const server = isTls ? tls.createServer({ cert, key }) : net.createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const address = { host: '127.0.0.1', port: (server.address() as AddressInfo).port }
  const client = isTls ? tls.connect({ ...address, ca: cert }) : net.connect(address)
  const [socket] = (await once(server, isTls ? 'secureConnection' : 'connection')) as [Socket]
  expect(progressOf(socket)).toBeUndefined()
  const written = new Promise((resolve) => socket.write(Buffer.alloc(48 * MIB), resolve))
  throttle(client, { bytesPerSecond: 32 * MIB })
  const seen = new Set<number | undefined>()
  client.on('data', () => seen.add(progressOf(socket)))
  await written
  expect(seen.size).toBeGreaterThan(5)
  expect(progressOf(socket)).toBeUndefined()
  socket.destroy()
  client.destroy()
  server.close()
})
