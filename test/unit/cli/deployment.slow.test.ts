import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import process from 'node:process'
import { afterAll, expect, type TestContext, test } from 'vitest'
import { CLIENT_SETTINGS } from '../../../src/cli/client-settings.ts'
import { START_SETTINGS, startSettings } from '../../../src/cli/node/start-settings.ts'
import { resolveSettings, variableOf } from '../../../src/cli/settings.ts'
import { checkOptions } from '../../../src/node/options.ts'
import { longTest } from '../../long-test.ts'
import {
  COMPOSE,
  COPY_OPTIONS,
  composeProject,
  copyFiles,
  type Environment,
  KUBERNETES,
  kubernetesResources,
  OPTIONS,
  type Option,
  type Resource,
  SYSTEMD,
  systemdFile
} from '../../support/processes/manifests.ts'

// Checks the files in cluster/deploy against `keymesh start` and against the tools that they are
// written for. A test is skipped if its tool is not installed. The tests in
// test/processes/deployment run their commands.

const SOURCE = 'cluster/deploy'
const directory = mkdtempSync(join(tmpdir(), 'keymesh-deployment-'))
const secret = join(directory, 'secrets', 'cluster-key')
afterAll(() => rmSync(directory, { recursive: true }))

copyFiles(directory)

/** Throws if `keymesh start` would reject the variables. Secret files are replaced by a fixture. */
function check(variables: Environment) {
  const environment = Object.fromEntries(
    Object.entries(variables).map(([name, value]) => [
      name,
      name.endsWith('_FILE') ? secret : value
    ])
  )
  const sources = { flags: {}, environment }
  const spec = { settings: START_SETTINGS, flags: [], fileSettings: START_SETTINGS }
  return checkOptions(startSettings(resolveSettings(sources, spec), sources).node)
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
  // A secret itself has a variable, but no flag.
  known.add(variableOf('token'))
  const all = readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
  const files = all.filter((name) => /^(?!secrets).*(Dockerfile|\.\w+)$/.test(name))
  for (const file of [
    ...files.map((name) => `${SOURCE}/${name}`),
    'docs/deployment.md',
    'docs/kubernetes.md'
  ]) {
    const named = readFileSync(file, 'utf8').match(/KEYMESH_\w*[A-Z\d]/g) ?? []
    expect(
      named.filter((name) => !known.has(name)),
      file
    ).toEqual([])
  }
})

test('the deployment files write addresses as HOST:PORT, like the guides', () => {
  const all = readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
  const files = all.filter((name) => /^(?!secrets).*(Dockerfile|\.\w+)$/.test(name))
  const hasMultiaddr = (name: string): boolean =>
    readFileSync(`${SOURCE}/${name}`, 'utf8').includes('/tcp/')
  expect(files.filter(hasMultiaddr)).toEqual([])
})

test('Kubernetes: a pod announces its DNS name, and has three seeds', (context) => {
  if (!KUBERNETES.isInstalled()) context.skip('kubectl is not installed')
  const [node] = KUBERNETES.read(directory, []).nodes
  expect(check(node?.environment ?? {})).toMatchObject({
    listen: ['/ip4/0.0.0.0/tcp/7101'],
    announce: ['/dns/keymesh-0.keymesh-nodes.default.svc/tcp/7101'],
    clientAnnounce: ['/dns/keymesh-0.keymesh-nodes.default.svc/tcp/7201'],
    seeds: [0, 1, 2].map((i) => `/dns/keymesh-${i}.keymesh-nodes/tcp/7101`)
  })
})

test('systemd: the units and their settings are valid', (context) => {
  for (const { environment } of SYSTEMD.read(directory, OPTIONS).nodes) check(environment)

  const version = Number(/systemd (\d+)/.exec(run(context, 'systemd-analyze --version'))?.[1])
  if (version < 250) context.skip(`systemd ${version} does not support %d`)
  const units = ['backup', ...COPY_OPTIONS].map((name) => `options/${name}/keymesh-${name}.service`)
  const files = ['keymesh.service', ...units].map((name) => {
    const file = join(directory, basename(name))
    const unit = systemdFile(name, OPTIONS)
    writeFileSync(file, unit.replaceAll('ExecStart=keymesh', `ExecStart=${process.execPath}`))
    return file
  })
  run(context, `systemd-analyze verify ${files.join(' ')}`)
})

test('Kubernetes: all pod fields are valid', (context) => {
  if (!KUBERNETES.isInstalled()) context.skip('kubectl is not installed')
  const all = kubernetesResources(directory, [...OPTIONS, ...COPY_OPTIONS])
  const sets = ['StatefulSet', 'Deployment'].flatMap((one) =>
    all.filter(({ kind }) => kind === one)
  )
  expect(sets.map(({ metadata }) => metadata.name)).toEqual([
    'keymesh',
    'keymesh-backup',
    'keymesh-standby'
  ])
  for (const written of sets) {
    // This command decodes the pod into typed structures, which drops unknown fields.
    const typed = 'kubectl set serviceaccount --local -o json -f - default'
    expect(JSON.parse(run(context, typed, JSON.stringify(written)))).toMatchObject(written)
  }
  const { replicas, template } = (sets[0] as Resource).spec
  const { containers, topologySpreadConstraints: rules } = template.spec
  expect(replicas).toBe(3)
  expect(rules?.map(({ nodeTaintsPolicy }) => nodeTaintsPolicy)).toEqual(['Honor', 'Honor'])
  expect(containers[0].livenessProbe?.httpGet.path).toBe('/livez')
  // This spaces out a rolling update; Kubernetes before 1.34 ignores minReadySeconds here.
  const { periodSeconds = 0, successThreshold = 1 } = containers[0].readinessProbe ?? {}
  expect((successThreshold - 1) * periodSeconds).toBeGreaterThanOrEqual(10)
})

test('Kubernetes: the port of the probes serves no metrics', (context) => {
  if (!KUBERNETES.isInstalled()) context.skip('kubectl is not installed')
  const [node] = KUBERNETES.read(directory, []).nodes
  expect(check(node?.environment ?? {}).monitor).toMatchObject({ port: 9101, hasMetrics: false })
})

test('Docker Compose: one service builds the image, and none pulls it', (context) => {
  if (!COMPOSE.isInstalled()) context.skip('docker compose is not installed')
  const services = Object.values(composeProject(directory, OPTIONS, true).services)
  expect(services.map(({ pull_policy }) => pull_policy)).toEqual(Array(5).fill('never'))
  expect(services.filter(({ build }) => build !== undefined)).toHaveLength(1)
  for (const { command, environment } of services) if (command === null) check(environment)
})

test('Docker Compose: programs on the host reach the ports for clients', (context) => {
  if (!COMPOSE.isInstalled()) context.skip('docker compose is not installed')
  for (const { ports } of COMPOSE.read(directory, []).nodes)
    expect(ports).toEqual([7101, 7201, 8101])
})

const NEEDED: Partial<Record<Option, Option>> = {
  'client-certificates': 'tls',
  users: 'backup',
  archive: 'backup'
}

for (const [name, platform] of Object.entries({ COMPOSE, KUBERNETES, SYSTEMD })) {
  longTest(`${name}: each option changes something, and is valid alone`, (context) => {
    if (!platform.isInstalled()) context.skip('its tool is not installed')
    const plain = platform.read(directory, [])
    for (const option of [...OPTIONS, ...COPY_OPTIONS]) {
      const needed = NEEDED[option]
      const deployment = platform.read(directory, needed ? [needed, option] : [option])
      expect(deployment, option).not.toEqual(needed ? platform.read(directory, [needed]) : plain)
      for (const { environment } of [...plain.nodes, ...deployment.nodes]) check(environment)
    }
  })
}
