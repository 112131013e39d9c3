import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { afterAll, expect, type TestContext, test } from 'vitest'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import { CLIENT_SETTINGS } from '../../../src/cli/client-settings.ts'
import { START_SETTINGS, startSettings } from '../../../src/cli/node/start-settings.ts'
import { resolveSettings, variableOf } from '../../../src/cli/settings.ts'
import { startHttpServer } from '../../../src/interfaces/http/server.ts'
import { checkOptions } from '../../../src/node/options.ts'

// Checks the files in cluster/deploy against `keymesh start` and against the tools that they are
// written for. A test is skipped if its tool is not installed.

const SOURCE = 'cluster/deploy'
const directory = mkdtempSync(join(tmpdir(), 'keymesh-deployment-'))
const secret = join(directory, 'secrets', 'cluster-key')
afterAll(() => rmSync(directory, { recursive: true }))

cpSync(SOURCE, directory, { recursive: true })
mkdirSync(join(directory, 'secrets'), { recursive: true })
for (const name of ['cluster-key', 'http-token']) {
  writeFileSync(join(directory, 'secrets', name), 'ab'.repeat(32))
}

type Environment = Readonly<Record<string, string>>

/** The environment variables that the Dockerfile sets. */
const IMAGE = Object.fromEntries(
  [...readFileSync(`${SOURCE}/Dockerfile`, 'utf8').matchAll(/(KEYMESH_\w+)=(\S+)/g)].map(
    ([, name, value]) => [name, value]
  )
)

/** Throws if `keymesh start` would reject the variables. Secret files are replaced by a fixture. */
function check(variables: Environment): void {
  const environment = Object.fromEntries(
    Object.entries(variables).map(([name, value]) => [
      name,
      name.endsWith('_FILE') ? secret : value
    ])
  )
  const sources = { flags: {}, environment }
  const spec = { settings: START_SETTINGS, flags: [], fileSettings: START_SETTINGS }
  checkOptions(startSettings(resolveSettings(sources, spec), sources).node)
}

/** Runs a tool, expects success and returns its output. Skips the test if the tool is missing. */
function run(context: TestContext, line: string, input = ''): string {
  const [program = '', ...args] = line.split(' ')
  const { status, stdout, stderr, error } = spawnSync(program, args, { input, encoding: 'utf8' })
  if (error !== undefined) context.skip(`${program} is not installed`)
  expect({ line, status, stderr }).toEqual({ line, status: 0, stderr: '' })
  return stdout
}

test('the deployment files use only variables that keymesh reads', () => {
  const known = new Set([...START_SETTINGS, ...CLIENT_SETTINGS].map(({ name }) => variableOf(name)))
  const files = readdirSync(SOURCE).filter((name) => name !== 'secrets')
  for (const file of [...files.map((name) => `${SOURCE}/${name}`), 'docs/deployment.md']) {
    const named = readFileSync(file, 'utf8').match(/KEYMESH_[A-Z_]*[A-Z]/g) ?? []
    expect(
      named.filter((name) => !known.has(name)),
      file
    ).toEqual([])
  }
})

test('the files that the Dockerfile copies exist and pass .dockerignore', () => {
  const copies = readFileSync(`${SOURCE}/Dockerfile`, 'utf8').matchAll(
    /^COPY (?!--from)(.+) \S+$/gm
  )
  const sources = [...copies].flatMap(([, names = '']) => names.split(' '))
  const included = readFileSync('.dockerignore', 'utf8').match(/(?<=^!).+/gm) ?? []
  expect(sources.filter((name) => !existsSync(name))).toEqual([])
  // `npm run build` runs a file in this folder.
  expect(sources).toContain('scripts')
  expect([...new Set(sources)].sort()).toEqual([...included].sort())
})

test('systemd: the unit and its settings are valid', (context) => {
  const lines = readFileSync(`${SOURCE}/keymesh.env`, 'utf8').matchAll(/^#?(KEYMESH_\w+)=(.*)$/gm)
  const environment = Object.fromEntries([...lines].map(([, name, value]) => [name, value]))
  expect(Object.keys(environment)).toContain('KEYMESH_BOOTSTRAP')
  check({ ...environment, KEYMESH_CLUSTER_KEY_FILE: '', KEYMESH_HTTP_TOKEN_FILE: '' })

  const version = Number(/systemd (\d+)/.exec(run(context, 'systemd-analyze --version'))?.[1])
  if (version < 250) context.skip(`systemd ${version} does not support %d`)
  const unit = readFileSync(`${SOURCE}/keymesh.service`, 'utf8')
  const file = join(directory, 'keymesh.service')
  writeFileSync(file, unit.replace('ExecStart=keymesh', `ExecStart=${process.execPath}`))
  run(context, `systemd-analyze verify ${file}`)
})

test('a container is healthy while its process answers, ready or not', async () => {
  const command = /^HEALTHCHECK [^[]*(\[.*\])$/m.exec(readFileSync(`${SOURCE}/Dockerfile`, 'utf8'))
  const [, flag = '', script = ''] = JSON.parse(command?.[1] ?? '') as string[]
  expect(script).toContain(':8101/')
  const endpoint = { host: '127.0.0.1', port: 0 }
  // The server has no backend, so it is not ready.
  const server = await startHttpServer({ address: endpoint, token: 'secret', logger: silentLogger })
  expect((await fetch(new URL('/readyz', server.url))).status).toBe(503)
  const runHealthCheck = async (): Promise<unknown> => {
    const process = spawn('node', [flag, script.replace(':8101/', `:${server.url.port}/`)])
    return (await once(process, 'exit'))[0]
  }
  expect(await runHealthCheck()).toBe(0)
  await server.stop(0)
  expect(await runHealthCheck()).toBe(1)
})

interface Probe {
  readonly httpGet: { readonly path: string }
  readonly periodSeconds: number
  readonly successThreshold?: number
}
interface Pod {
  readonly containers: readonly [
    {
      readonly env: readonly { readonly name: string; readonly value?: string }[]
      readonly livenessProbe: Probe
      readonly readinessProbe: Probe
    }
  ]
}
interface StatefulSet {
  readonly spec: { readonly replicas: number; readonly template: { readonly spec: Pod } }
}

test('Kubernetes: all pod fields and settings are valid', (context) => {
  const whole = run(context, `kubectl kustomize ${directory}`)
  const set = whole.split(/^---$/m).find((text) => /^kind: StatefulSet$/m.test(text)) ?? ''
  const written = JSON.parse(run(context, 'kubectl label --local -o json -f - a=b', set))
  // This command decodes the pod into typed structures, which drops unknown fields.
  const typed = 'kubectl set serviceaccount --local -o json -f - default'
  const understood = JSON.parse(run(context, typed, JSON.stringify(written))) as StatefulSet
  expect(understood).toMatchObject(written)
  expect(understood.spec.replicas).toBe(3)
  const { env, livenessProbe, readinessProbe } = understood.spec.template.spec.containers[0]
  expect(livenessProbe.httpGet.path).toBe('/livez')
  // This spaces out a rolling update; Kubernetes before 1.34 ignores minReadySeconds here.
  const { periodSeconds, successThreshold = 1 } = readinessProbe
  expect((successThreshold - 1) * periodSeconds).toBeGreaterThanOrEqual(10)
  const values = env.map(({ name, value = '' }) => [name, value.replace(/\$\(\w+\)/g, 'a')])
  check({ ...IMAGE, ...Object.fromEntries(values) })
})

interface Compose {
  readonly services: Readonly<Record<string, { readonly environment: Environment }>>
}

test('Docker Compose: the file and its settings are valid', (context) => {
  const help = spawnSync('docker', ['compose', 'version'])
  if (help.status !== 0) context.skip('docker compose is not installed')
  const line = `docker compose --profile more -f ${directory}/compose.yaml config --format json`
  const { services } = JSON.parse(run(context, line)) as Compose
  expect(Object.keys(services)).toHaveLength(4)
  for (const { environment } of Object.values(services)) check({ ...IMAGE, ...environment })
})
