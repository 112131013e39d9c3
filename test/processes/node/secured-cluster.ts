import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { type RequestOptions, request } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { runCommand } from '../../support/processes/command.ts'
import { type NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { createCertificate } from '../../support/transport/certificates.ts'

/** The certificates and keys that several clusters share. */
export function createSecrets({ directory }: NodeSandbox) {
  const ca = createCertificate(directory, 'ca')
  const { cert, key, certFile, keyFile } = createCertificate(directory, 'client', 30, ca)
  const server = createCertificate(directory, 'server', 30, ca)
  const keyFileOf = (name: string, digits: string): string => {
    writeFileSync(join(directory, name), digits.repeat(32))
    return join(directory, name)
  }
  const environment = {
    KEYMESH_TLS_CERT: server.certFile,
    KEYMESH_TLS_KEY: server.keyFile,
    KEYMESH_TLS_CLIENT_CA: ca.certFile,
    KEYMESH_CA: ca.certFile,
    KEYMESH_CLIENT_CERT: certFile,
    KEYMESH_CLIENT_KEY: keyFile,
    KEYMESH_CLUSTER_KEY_FILE: keyFileOf('cluster-key', 'ab'),
    KEYMESH_S3_MASTER_KEY_FILE: keyFileOf('s3-master-key', 'cd')
  }
  return { environment, tls: { ca: ca.cert, cert, key } }
}

type Secrets = ReturnType<typeof createSecrets>

/** Machines with TLS, client certificates, an audit log, all listeners and two processes each. */
export class SecuredCluster {
  readonly machines: NodeProcess[] = []
  /** Those of the first machine. */
  urls = { http: '', redis: '', s3: '', monitor: '' }
  /** The token of the commands. Without one, they use the cluster key. */
  token = ''
  readonly #sandbox: NodeSandbox
  readonly #name: string
  readonly #secrets: Secrets

  constructor(sandbox: NodeSandbox, name: string, secrets: Secrets) {
    this.#sandbox = sandbox
    this.#name = name
    this.#secrets = secrets
  }

  async start(count: number): Promise<void> {
    const first = this.#add(`--bootstrap --expect ${count} --replicas ${count} --partitions 4`)
    while (this.machines.length < count) this.#add(`--seed ${await first.listening()}`)
    await Promise.all(this.machines.map((machine) => machine.ready(READY_MS_MAX)))
    // The processes log this line too, but only the supervisor knows the monitor address.
    this.urls = JSON.parse(/^.*"monitor":.*"msg":"listening".*$/m.exec(first.log)?.[0] ?? '')
    await this.keymesh('status --wait')
  }

  async stop(): Promise<void> {
    for (const machine of this.machines) machine.kill('SIGTERM')
    for (const machine of this.machines) expect(await machine.exited()).toBe(0)
  }

  /** Runs a command with the HTTPS address as its seed, and returns its output. */
  async keymesh(line: string, exitCode = 0): Promise<string> {
    const own = { KEYMESH_SEED: this.urls.http, KEYMESH_TOKEN: this.token, KEYMESH_TIMEOUT: '30s' }
    const environment = { ...this.#secrets.environment, ...own }
    const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
    expect(code, `${line}: ${stdout}${stderr}`).toBe(exitCode)
    return stdout.toString().trim()
  }

  /** Each request has a new connection, so consecutive ones go to different processes. */
  async open(line: string, token: string, body = '', more: RequestOptions = {}) {
    const [method, path = ''] = line.split(' ')
    const headers = { authorization: `Bearer ${token}` }
    const options = { ...this.#secrets.tls, method, headers, agent: false, ...more }
    const sent = request(this.urls.http + path, options).end(body)
    return ((await once(sent, 'response')) as [IncomingMessage])[0]
  }

  /** Returns the status and the body. */
  async http(line: string, token: string, body = ''): Promise<string> {
    const response = await this.open(line, token, body)
    return `${response.statusCode} ${await text(response)}`
  }

  /** The lines of the first machine, whose processes share one file. */
  audit(): Record<string, unknown>[] {
    const lines = readFileSync(this.#auditFile(0), 'utf8').trimEnd().split('\n')
    return lines.map((line) => JSON.parse(line))
  }

  #auditFile(machine: number): string {
    return join(this.#sandbox.directory, `${this.#name}-${machine}.audit`)
  }

  #add(flags: string): NodeProcess {
    const number = this.machines.length
    const args = [
      ...`${flags} --processes 2 --redis 0 --s3 0 --monitor 0`.split(' '),
      ...['--audit', this.#auditFile(number), '--audit-writes', '--audit-reads', '--audit-required']
    ]
    const machine = this.#sandbox.start(`${this.#name}-${number}`, args, this.#secrets.environment)
    this.machines.push(machine)
    return machine
  }
}
