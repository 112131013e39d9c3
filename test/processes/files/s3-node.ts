import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { S3, type S3ClientConfig } from '@aws-sdk/client-s3'
import { expect } from 'vitest'
import type { ClusterOptions } from '../../../cluster/process-cluster.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

export interface Credentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
}

const MASTER_KEY = `${'ab'.repeat(32)}\n`

/** Keeps S3 clients away from the developer's AWS settings and from the EC2 metadata service. */
export const AWS_ISOLATION = {
  AWS_EC2_METADATA_DISABLED: 'true',
  AWS_CONFIG_FILE: '/dev/null',
  AWS_SHARED_CREDENTIALS_FILE: '/dev/null',
  AWS_REGION: 'us-east-1'
}

export function s3Client(endpoint: string, credentials: Credentials, config: S3ClientConfig = {}) {
  expect(new URL(endpoint).hostname).toBe('127.0.0.1')
  Object.assign(process.env, AWS_ISOLATION)
  const local = { endpoint, credentials, region: 'us-east-1', forcePathStyle: true }
  return new S3({ ...local, maxAttempts: 1, ...config })
}

export const fails = (call: Promise<unknown>, name: string) =>
  expect(call).rejects.toMatchObject({ name })

/** Starts a cluster whose nodes all serve S3, and adds an access key. */
export async function startS3Cluster(sandbox: NodeSandbox, options: ClusterOptions) {
  const file = join(sandbox.directory, 's3.key')
  writeFileSync(file, MASTER_KEY)
  const environment = { KEYMESH_TIMEOUT: '60s', KEYMESH_S3_MASTER_KEY_FILE: file }
  const args = ['--s3', '127.0.0.1:0']
  const cluster = await sandbox.cluster({ ...options, args, environment }).start()
  const credentials: Credentials = JSON.parse(await cluster.run('s3', 'add-key', '--json'))
  const endpointOf = async (i: number) => (await cluster.nodes[i]?.listening('s3')) ?? ''
  const clientOf = async (i: number) => s3Client(await endpointOf(i), credentials)
  return { cluster, credentials, endpointOf, clientOf }
}

/** One node that serves S3, and the `keymesh` command for it. */
export class S3Node {
  readonly sandbox: NodeSandbox
  readonly environment: Record<string, string>
  endpoint = ''
  http = ''
  seed = ''

  constructor(sandbox = new NodeSandbox()) {
    this.sandbox = sandbox
    this.environment = { KEYMESH_TIMEOUT: '30s', KEYMESH_S3_MASTER_KEY_FILE: this.path('s3.key') }
  }

  async start(...args: string[]): Promise<void> {
    writeFileSync(this.path('s3.key'), MASTER_KEY)
    const all = ['--bootstrap', '--partitions', '4', '--s3', '127.0.0.1:0', ...args]
    const node = this.sandbox.start('node', all, this.environment)
    this.http = await node.ready(READY_MS_MAX)
    this.endpoint = await node.listening('s3')
    this.seed = await node.listening()
    this.environment.KEYMESH_SEED = this.seed
  }

  path(name: string): string {
    return join(this.sandbox.directory, name)
  }

  /** Returns the output, or the error message if `exitCode` is not 0. */
  async keymesh(line: string, exitCode = 0): Promise<string> {
    const { code, stdout, stderr } = await runCommand(line.split(' '), this)
    expect(code, stderr).toBe(exitCode)
    return code === 0 ? stdout.toString().trim() : stderr
  }

  async addKey(...flags: string[]): Promise<Credentials> {
    return JSON.parse(await this.keymesh(['s3 add-key --json', ...flags].join(' ')))
  }
}
