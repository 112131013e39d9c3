import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'

// Reads the files of cluster/deploy as their platforms do, and describes what they would run. No
// Docker engine and no Kubernetes cluster is contacted.

const SOURCE = 'cluster/deploy'
export const OPTIONS = ['redis', 's3', 'tls', 'client-certificates', 'backup', 'users'] as const
/** These replace the scheduled backups, or need a second cluster. */
export const COPY_OPTIONS = ['archive', 'standby'] as const
export type Option = (typeof OPTIONS | typeof COPY_OPTIONS)[number]
export type Environment = Readonly<Record<string, string>>

/** A container, or a service of systemd. */
export interface Program {
  /** The DNS names of its host. */
  readonly names: readonly string[]
  /** The arguments of `keymesh`. */
  readonly args: readonly string[]
  readonly environment: Environment
  /** The file or folder behind each path that it can use. An empty one stands for a new volume. */
  readonly mounts: Readonly<Record<string, string>>
  /** The ports that the file offers to clients, if it lists them. */
  readonly ports?: readonly number[]
  /** Commands that must succeed inside it while it is healthy. */
  readonly commands?: readonly (readonly string[])[]
  /** `:PORT/PATH` of each request that must succeed from outside, without TLS and a token. */
  readonly probes?: readonly string[]
}

export interface Deployment {
  readonly nodes: readonly Program[]
  readonly backup: Program | undefined
  readonly standby: Program | undefined
}

export interface Platform {
  isInstalled(): boolean
  /** `directory` is the result of `copyFiles`. */
  read(directory: string, options: readonly Option[]): Deployment
}

const DOCKERFILE = readFileSync(`${SOURCE}/Dockerfile`, 'utf8')
const instruction = (name: string): string[] =>
  JSON.parse(new RegExp(`^${name} [^[]*(\\[.*\\])$`, 'm').exec(DOCKERFILE)?.[1] ?? '')
const assignments = (text: string, pattern: RegExp): Environment =>
  Object.fromEntries([...text.matchAll(pattern)].map(([, name, value]) => [name, value]))
const IMAGE = assignments(DOCKERFILE, /(KEYMESH_\w+)=(\S+)/g)
const IMAGE_VOLUME = [/^VOLUME (.+)$/m.exec(DOCKERFILE)?.[1], '']

/** Copies the files into `directory`, and adds the keys. Certificates and tokens are missing. */
export function copyFiles(directory: string): void {
  cpSync(SOURCE, directory, { recursive: true, filter: (path) => basename(path) !== 'secrets' })
  mkdirSync(join(directory, 'secrets', 'tls'), { recursive: true })
  const names = ['cluster-key', 'http-token', 's3-master-key', 'source-cluster-key']
  for (const [i, name] of names.entries()) {
    writeFileSync(join(directory, 'secrets', name), `a${i}`.repeat(32))
  }
}

const succeeds = ([program = '', ...args]: readonly string[]): boolean =>
  spawnSync(program, args).status === 0

const output = ([program = '', ...args]: readonly string[], input = ''): string =>
  execFileSync(program, args, { input, encoding: 'utf8', stdio: 'pipe' })

interface ComposeService {
  readonly build?: object
  readonly pull_policy?: string
  readonly command: readonly string[] | null
  readonly environment: Environment
  readonly healthcheck?: { readonly disable?: boolean }
  readonly ports?: readonly { readonly target: number }[]
  readonly secrets: readonly { readonly source: string; readonly target: string }[]
  readonly volumes: readonly Readonly<Record<'type' | 'source' | 'target', string>>[]
}

interface ComposeProject {
  readonly services: Readonly<Record<string, ComposeService>>
  readonly secrets: Readonly<Record<string, { readonly file: string }>>
}

const composeCommand = (): string[] | undefined =>
  [['docker-compose'], ['docker', 'compose']].find((command) => succeeds([...command, 'version']))

export function composeProject(directory: string, options: readonly Option[], more = false) {
  const files = ['.', ...options.map((option) => `options/${option}`)]
  const flags = files.flatMap((folder) => ['-f', join(directory, folder, 'compose.yaml')])
  if (more) flags.push('--profile', 'more')
  const text = output([...(composeCommand() ?? []), ...flags, 'config', '--format', 'json'])
  return JSON.parse(text) as ComposeProject
}

export const COMPOSE: Platform = {
  isInstalled: () => composeCommand() !== undefined,
  read(directory, options) {
    const { services, secrets } = composeProject(directory, options)
    const programOf = (name: string, service: ComposeService): Program => ({
      names: [name],
      args: service.command ?? instruction('CMD'),
      environment: { ...IMAGE, ...service.environment },
      mounts: Object.fromEntries([
        IMAGE_VOLUME,
        ...service.secrets.map(({ source, target }) => [target, secrets[source]?.file]),
        ...service.volumes.map(({ type, source, target }) => [
          target,
          type === 'bind' ? source : ''
        ])
      ]),
      ports: service.ports?.map(({ target }) => target) ?? [],
      commands: service.healthcheck?.disable ? [] : [instruction('HEALTHCHECK')]
    })
    const { backup, standby, ...nodes } = services
    return {
      nodes: Object.entries(nodes).map(([name, service]) => programOf(name, service)),
      backup: backup && programOf('backup', backup),
      standby: standby && programOf('standby', standby)
    }
  }
}

interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string }
  readonly periodSeconds: number
  readonly successThreshold?: number
}

interface Container extends Partial<Record<`${'startup' | 'liveness' | 'readiness'}Probe`, Probe>> {
  readonly args?: readonly string[]
  readonly env: readonly {
    readonly name: string
    readonly value?: string
    readonly valueFrom?: { readonly fieldRef: { readonly fieldPath: string } }
  }[]
  readonly ports?: readonly { readonly name: string; readonly containerPort: number }[]
  readonly lifecycle?: { readonly preStop: { readonly exec: { readonly command: string[] } } }
  readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string }[]
}

interface Pod {
  readonly containers: readonly [Container]
  readonly topologySpreadConstraints?: readonly { readonly nodeTaintsPolicy?: string }[]
  readonly volumes: readonly {
    readonly name: string
    readonly secret?: { readonly secretName: string }
  }[]
}

export interface Resource {
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly spec: {
    readonly replicas?: number
    readonly template: { readonly spec: Pod }
    readonly ports: readonly { readonly port: number; readonly targetPort: string }[]
  }
}

export function kubernetesResources(directory: string, options: readonly Option[]): Resource[] {
  const text = readFileSync(`${SOURCE}/kustomization.yaml`, 'utf8')
  const enabled = text.replace(/^#(- options\/(.+))$/gm, (all, line, name) =>
    options.includes(name) ? line : all
  )
  writeFileSync(join(directory, 'kustomization.yaml'), enabled)
  const yaml = output(['kubectl', 'kustomize', directory])
  // This only converts the documents to JSON.
  const json = output('kubectl label --local -o json -f - a=b'.split(' '), yaml)
  return JSON.parse(`[${json.replace(/^\}\s*\{$/gm, '},{')}]`)
}

/** The files of each secret, from the `kubectl create secret` commands in the options' comments. */
function secretsOf(directory: string, options: readonly Option[]): Environment {
  const files = options.map((option) => `${SOURCE}/options/${option}/kustomization.yaml`)
  const text = files.map((file) => readFileSync(file, 'utf8')).join('')
  const named = assignments(text, /kubectl create secret generic (\S+) --from-file (\S+)/g)
  const paths = Object.entries(named).map(([name, path]) => [name, basename(path)])
  return Object.fromEntries(
    [['keymesh', '.'], ...paths].map(([name, file = '']) => [
      name,
      join(directory, 'secrets', file)
    ])
  )
}

function podOf(pod: Pod, name: string, secrets: Environment): Omit<Program, 'names'> {
  const [container] = pod.containers
  const fields: Environment = { 'metadata.name': name, 'metadata.namespace': 'default' }
  const environment: Record<string, string> = {}
  for (const { name: variable, value = '', valueFrom } of container.env) {
    const expanded = value.replace(/\$\((\w+)\)/g, (all, other) => environment[other] ?? all)
    environment[variable] = valueFrom ? (fields[valueFrom.fieldRef.fieldPath] ?? '') : expanded
  }
  const mounts = container.volumeMounts.map(({ name: volume, mountPath }) => {
    const secret = pod.volumes.find((one) => one.name === volume)?.secret?.secretName
    if (secret === undefined) return [mountPath, '']
    const source = secrets[secret]
    if (source === undefined) throw new Error(`no comment says how to create the secret ${secret}`)
    const isFolder = ['secrets', 'tls'].includes(basename(source))
    return [isFolder ? mountPath : `${mountPath}/${basename(source)}`, source]
  })
  const { startupProbe, livenessProbe, readinessProbe, lifecycle } = container
  return {
    args: container.args ?? instruction('CMD'),
    environment: { ...IMAGE, ...environment },
    mounts: Object.fromEntries([IMAGE_VOLUME, ...mounts]),
    commands: lifecycle ? [lifecycle.preStop.exec.command] : [],
    probes: [startupProbe, livenessProbe, readinessProbe].flatMap((probe) =>
      probe ? `:${portNamed(pod, probe.httpGet.port)}${probe.httpGet.path}` : []
    )
  }
}

const portNamed = ({ containers: [{ ports }] }: Pod, name: string): number =>
  Number(ports?.find((port) => port.name === name)?.containerPort)

export const KUBERNETES: Platform = {
  isInstalled: () => succeeds(['kubectl', 'kustomize', '--help']),
  read(directory, options) {
    const resources = kubernetesResources(directory, options)
    const specOf = (kind: string, name: string) =>
      resources.find((one) => one.kind === kind && one.metadata.name === name)?.spec
    const secrets = secretsOf(directory, options)
    const { replicas = 0, template } = specOf('StatefulSet', 'keymesh') as Resource['spec']
    const offered = specOf('Service', 'keymesh')?.ports ?? []
    const ports = offered.map(({ targetPort }) => portNamed(template.spec, targetPort))
    const nodes = Array.from({ length: replicas }, (_, i) => {
      const name = `keymesh-${i}`
      const names = [name, `${name}.keymesh-nodes`, `${name}.keymesh-nodes.default.svc`]
      if (i === 0) names.push('keymesh')
      return { names, ports, ...podOf(template.spec, name, secrets) }
    })
    const programOf = (kind: string, name: string): Program | undefined => {
      const pod = specOf(kind, `keymesh-${name}`)?.template.spec
      return pod && { names: [name], ...podOf(pod, name, secrets) }
    }
    return {
      nodes,
      backup: programOf('StatefulSet', 'backup'),
      standby: programOf('Deployment', 'standby')
    }
  }
}

/** The commented settings in the files for systemd that make up each option. */
const SYSTEMD_LINES: Readonly<Record<Option, RegExp>> = {
  redis: /REDIS/,
  s3: /s3/i,
  tls: /TLS_(CERT|KEY)/,
  'client-certificates': /CLIENT_CA|MONITOR/,
  backup: /^$/,
  archive: /^$/,
  standby: /^$/,
  users: /AUDIT|(backup|standby|source)\.token|^ExecStart=$/
}

export function systemdFile(file: string, options: readonly Option[]): string {
  return readFileSync(`${SOURCE}/${file}`, 'utf8').replace(/^#(\w+=.*)$/gm, (all, line) =>
    options.some((option) => SYSTEMD_LINES[option].test(line)) ? line : all
  )
}

/** The machines have the addresses 10.0.0.1 to 10.0.0.3. */
export const SYSTEMD: Platform = {
  isInstalled: () => true,
  read(directory, options) {
    const serviceOf = (file: string, name: string, machine: number): Program => {
      const unit = systemdFile(file, options).replaceAll('%d', '/run/credentials')
      const values = (key: string): string[] =>
        unit.replaceAll('%S', '/var/lib').match(new RegExp(`(?<=^${key}=).+`, 'gm')) ?? []
      const settings = systemdFile('keymesh.env', options).replace(
        /^(?!KEYMESH_SEED)(.*)10\.0\.0\.1/gm,
        (_, before) => `${before}10.0.0.${machine}`
      )
      const credentials = values('LoadCredential').map((line) => line.split(':'))
      return {
        names: [name],
        args: values('ExecStart').at(-1)?.split(' ').slice(1) ?? [],
        environment: {
          ...assignments(values('Environment').join(' '), /(\w+)=(\S+)/g),
          ...assignments(settings, /^(\w+)=(.*)$/gm)
        },
        mounts: Object.fromEntries([
          ...credentials.map(([id, path = '']) => [
            `/run/credentials/${id}`,
            join(directory, 'secrets', basename(path))
          ]),
          ...values('StateDirectory').map((folder) => [`/var/lib/${folder}`, '']),
          ...values('PrivateTmp').map(() => ['/tmp', '']),
          ['/etc/keymesh-tls', join(directory, 'secrets', 'tls')]
        ]),
        commands: file === 'keymesh.service' ? [['keymesh', 'probe', '--ready']] : []
      }
    }
    const optional = (name: Option): Program | undefined =>
      options.includes(name)
        ? serviceOf(`options/${name}/keymesh-${name}.service`, name, 1)
        : undefined
    return {
      nodes: [1, 2, 3].map((machine) => serviceOf('keymesh.service', `node-${machine}`, machine)),
      backup: optional('archive') ?? optional('backup'),
      standby: optional('standby')
    }
  }
}
