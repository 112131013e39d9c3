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
import { CLIENT_SETTINGS } from '../../../src/cli/client-settings.ts'
import { START_SETTINGS, startSettings } from '../../../src/cli/node/start-settings.ts'
import { resolveSettings, variableOf } from '../../../src/cli/settings.ts'
import { openHttp } from '../../../src/http/server.ts'
import { silentLogger } from '../../../src/platform/logger.ts'
import { checkOptions } from '../../../src/server/options.ts'

// Goal: the files of cluster/deploy tell nodes what `keymesh start` understands, and the tools they
// are for take them. Where a tool is not there, its test is skipped.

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

/** What the image says to every node in it. */
const IMAGE = Object.fromEntries(
  [...readFileSync(`${SOURCE}/Dockerfile`, 'utf8').matchAll(/(KEYMESH_\w+)=(\S+)/g)].map(
    ([, name, value]) => [name, value]
  )
)

/** Throws what `keymesh start` would say; files with secrets are there, wherever they should be. */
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

/** What a tool says, which must be happy; skips the test if there is no such tool. */
function run(context: TestContext, line: string, input = ''): string {
  const [program = '', ...args] = line.split(' ')
  const { status, stdout, stderr, error } = spawnSync(program, args, { input, encoding: 'utf8' })
  if (error !== undefined) context.skip(`${program} is not here`)
  expect({ line, status, stderr }).toEqual({ line, status: 0, stderr: '' })
  return stdout
}

test('every variable they name is one that the command reads', () => {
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

test('whatever the image is built of is there, and let in by .dockerignore', () => {
  const copies = readFileSync(`${SOURCE}/Dockerfile`, 'utf8').matchAll(
    /^COPY (?!--from)(.+) \S+$/gm
  )
  const sources = [...copies].flatMap(([, names = '']) => names.split(' '))
  const included = readFileSync('.dockerignore', 'utf8').match(/(?<=^!).+/gm) ?? []
  expect(sources.filter((name) => !existsSync(name))).toEqual([])
  expect([...new Set(sources)].sort()).toEqual([...included].sort())
})

test('a service of systemd: the unit is sound, its settings work', (context) => {
  const lines = readFileSync(`${SOURCE}/keymesh.env`, 'utf8').matchAll(/^#?(KEYMESH_\w+)=(.*)$/gm)
  const environment = Object.fromEntries([...lines].map(([, name, value]) => [name, value]))
  expect(Object.keys(environment)).toContain('KEYMESH_BOOTSTRAP')
  check({ ...environment, KEYMESH_CLUSTER_KEY_FILE: '', KEYMESH_HTTP_TOKEN_FILE: '' })

  const version = Number(/systemd (\d+)/.exec(run(context, 'systemd-analyze --version'))?.[1])
  if (version < 250) context.skip(`systemd ${version} knows no %d`)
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
  // Nothing is behind it, so it is not ready.
  const server = await openHttp({ place: endpoint, token: 'secret', logger: silentLogger })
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

test('Kubernetes: kubectl knows every field of the pods, their settings work', (context) => {
  const whole = run(context, `kubectl kustomize ${directory}`)
  const set = whole.split(/^---$/m).find((text) => /^kind: StatefulSet$/m.test(text)) ?? ''
  const written = JSON.parse(run(context, 'kubectl label --local -o json -f - a=b', set))
  // This command takes pods apart by their types, and drops what those do not know.
  const typed = 'kubectl set serviceaccount --local -o json -f - default'
  const understood = JSON.parse(run(context, typed, JSON.stringify(written))) as StatefulSet
  expect(understood).toMatchObject(written)
  expect(understood.spec.replicas).toBe(3)
  const { env, livenessProbe, readinessProbe } = understood.spec.template.spec.containers[0]
  expect(livenessProbe.httpGet.path).toBe('/livez')
  // Between two pods of an update; Kubernetes before 1.34 does not go by minReadySeconds here.
  const { periodSeconds, successThreshold = 1 } = readinessProbe
  expect((successThreshold - 1) * periodSeconds).toBeGreaterThanOrEqual(10)
  const values = env.map(({ name, value = '' }) => [name, value.replace(/\$\(\w+\)/g, 'a')])
  check({ ...IMAGE, ...Object.fromEntries(values) })
})

interface Compose {
  readonly services: Readonly<Record<string, { readonly environment: Environment }>>
}

test('Docker Compose: the file is sound, its settings work', (context) => {
  const help = spawnSync('docker', ['compose', 'version'])
  if (help.status !== 0) context.skip('docker compose is not here')
  const line = `docker compose --profile more -f ${directory}/compose.yaml config --format json`
  const { services } = JSON.parse(run(context, line)) as Compose
  expect(Object.keys(services)).toHaveLength(4)
  for (const { environment } of Object.values(services)) check({ ...IMAGE, ...environment })
})
