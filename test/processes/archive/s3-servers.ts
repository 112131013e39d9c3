import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import type { S3 } from '@aws-sdk/client-s3'
import { onTestFinished } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import type { NodeSandbox } from '../../support/processes/harness.ts'
import { AWS_ISOLATION, type Credentials, S3Node, s3Client } from '../files/s3-node.ts'

export const BUCKET = 'backups'

export interface S3Server {
  readonly environment: Readonly<Record<string, string>>
  readonly sdk: S3
  stop(): Promise<unknown>
}

async function withBucket(endpoint: string, credentials: Credentials, stop: S3Server['stop']) {
  const sdk = s3Client(endpoint, credentials)
  // The SDK repeats the request until the server listens.
  await s3Client(endpoint, credentials, { maxAttempts: 16 }).createBucket({ Bucket: BUCKET })
  const environment = {
    ...AWS_ISOLATION,
    AWS_PROFILE: 'default',
    AWS_ENDPOINT_URL_S3: endpoint,
    AWS_ACCESS_KEY_ID: credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
    AWS_SESSION_TOKEN: ''
  }
  return { environment, sdk, stop }
}

async function startKeyMesh(sandbox: NodeSandbox): Promise<S3Server> {
  const node = new S3Node(sandbox)
  await node.start()
  return await withBucket(node.endpoint, await node.addKey(), () => Promise.resolve())
}

/** Needs `weed` in the PATH. */
export async function startSeaweedFs(sandbox: NodeSandbox): Promise<S3Server> {
  const cwd = mkdtempSync(join(sandbox.directory, 'weed-'))
  const [accessKey, secretKey] = ['archive', 'secret/of+the/test']
  const identity = { name: 'test', credentials: [{ accessKey, secretKey }], actions: ['Admin'] }
  writeFileSync(join(cwd, 's3.json'), JSON.stringify({ identities: [identity] }))
  const names = ['s3', 'master', 'volume', 'filer'].flatMap((s) => [`${s}.port`, `${s}.port.grpc`])
  const ports = await freePorts(names.length)
  const args = [
    ...['server', '-dir=.', '-ip=127.0.0.1', '-ip.bind=127.0.0.1', '-master.telemetry=false'],
    ...['-master.peers=none', '-master.volumeSizeLimitMB=256', '-volume.max=32'],
    ...['-s3', '-s3.config=s3.json', '-s3.port.iceberg=0'],
    ...['-s3.localSocket=s3.sock', '-filer.localSocket=filer.sock'],
    ...names.map((name, i) => `-${name}=${ports[i]}`)
  ]
  const child = spawn('weed', ['-logdir=.', ...args], { cwd, stdio: 'ignore' })
  await once(child, 'spawn')
  const exited = once(child, 'exit')
  const stop = () => Promise.all([child.kill('SIGKILL'), exited])
  try {
    const credentials = { accessKeyId: accessKey, secretAccessKey: secretKey }
    return await withBucket(`http://127.0.0.1:${ports[0]}`, credentials, stop)
  } catch (error) {
    await stop()
    throw error
  }
}

export const S3_SERVERS = Object.entries({ KeyMesh: startKeyMesh, SeaweedFS: startSeaweedFs })

/** `lost` and `cut` affect the reply to a request that the server has executed. */
export type Fault = 'lost' | 'cut' | readonly [status: number, body: string] | undefined

export const errorXml = (code: string): string => `<Error><Code>${code}</Code></Error>`

/** Returns the environment for a proxy in front of the server, which ends with the test. */
export async function withFaults(
  { environment }: S3Server,
  faultOf: (incoming: IncomingMessage) => Fault
): Promise<S3Server['environment']> {
  const forward = async (incoming: IncomingMessage, response: ServerResponse) => {
    const [fault, body] = [faultOf(incoming), await buffer(incoming)]
    if (typeof fault === 'object') return response.writeHead(fault[0]).end(fault[1])
    const { method, headers, url: path } = incoming
    const sent = request(environment.AWS_ENDPOINT_URL_S3 ?? '', { method, headers, path })
    sent.on('error', () => response.destroy())
    const [reply] = (await once(sent.end(body), 'response')) as [IncomingMessage]
    const bytes = await buffer(reply)
    if (fault === 'lost') return response.destroy()
    response.writeHead(reply.statusCode ?? 500, reply.headers)
    if (fault === undefined) return response.end(bytes)
    return response.write(bytes.subarray(0, bytes.length >> 1), () => response.destroy())
  }
  const proxy = createServer((incoming, response) => {
    forward(incoming, response).catch(() => response.destroy())
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => proxy.close().closeAllConnections())
  const { port } = proxy.address() as AddressInfo
  return { ...environment, AWS_ENDPOINT_URL_S3: `http://127.0.0.1:${port}` }
}
