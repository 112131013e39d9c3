import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { UserError } from '../../cluster/arguments.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { buildCommit } from '../compare/build.ts'
import { etcd } from '../peers/etcd.ts'
import { etcdVersion, startEtcd } from '../rig/etcd.ts'
import { PARTITIONS_FLAG } from '../rig/flags.ts'
import { Generator } from '../rig/generator.ts'
import { type Build, buildAt, CURRENT_BUILD, startKeyMesh } from '../rig/keymesh.ts'
import { Profiler } from '../rig/profiler.ts'
import type { Endpoint, Job, Outcome, Settings } from './generator.ts'
import type { DataSet } from './operations.ts'
import type { Options, SubjectChoice, SubjectKind } from './options.ts'

export interface SubjectNode {
  readonly pid: number
  readonly directory: string
  /** The subdirectory with the Raft log. */
  readonly logDirectory: string
}

/** A running cluster and the process that calls it. */
export interface Subject {
  readonly name: string
  readonly nodes: readonly SubjectNode[]
  /** The number of nodes that store each record. */
  readonly replicas: number
  readonly generator: Generator<Job, Outcome>
  readonly profiler?: Profiler | undefined
}

const GENERATOR = new URL('generator.ts', import.meta.url)
/** etcd's default quota of 2 GiB is too small for a million records and their updates. */
export const ETCD_ARGS = ['--quota-backend-bytes', String(2 ** 36)]

export async function startSubjects(sandbox: Sandbox, options: Options): Promise<Subject[]> {
  const { builds, etcdName } = chosenSystems(options)
  const subjects: Subject[] = []
  for (const [name, build] of builds) subjects.push(await startBuild(sandbox, name, build, options))
  if (etcdName !== undefined) subjects.push(await startPeer(sandbox, etcdName, options))
  return subjects
}

/** The builds to measure by their names, and etcd's name with its version if it takes part. */
export function chosenSystems({ subjects, commit }: SubjectChoice) {
  const isChosen = (kind: SubjectKind): boolean => subjects?.includes(kind) ?? true
  const version = isChosen('etcd') ? etcdVersion() : undefined
  if (isChosen('etcd') && version === undefined) {
    const message = `etcd is not installed. ${etcd.howToInstall}`
    if (subjects !== undefined) throw new UserError(message)
    console.error(message)
  }
  const builds = new Map<string, Build>(isChosen('keymesh') ? [['KeyMesh', CURRENT_BUILD]] : [])
  if (commit !== undefined) builds.set(commit, buildAt(pathToFileURL(`${buildCommit(commit)}/`)))
  return { builds, etcdName: version === undefined ? undefined : `etcd ${version}` }
}

async function startBuild(
  sandbox: Sandbox,
  name: string,
  { program, client }: Build,
  options: Options
): Promise<Subject> {
  const profiler =
    options.profile === undefined ? undefined : new Profiler(sandbox, options.profile)
  const cluster = await startKeyMesh(sandbox, options.nodes, PARTITIONS_FLAG.default, {
    name,
    program,
    ...(profiler !== undefined && { preload: profiler.preload })
  })
  const endpoint = { type: 'keymesh', seeds: cluster.seeds, client } as const
  return {
    name,
    nodes: nodesOf(cluster, 'log'),
    replicas: Math.min(3, options.nodes),
    generator: await startGenerator(sandbox, endpoint, options),
    profiler
  }
}

async function startPeer(sandbox: Sandbox, name: string, options: Options): Promise<Subject> {
  const cluster = await startEtcd(sandbox, options.nodes, undefined, ETCD_ARGS)
  return {
    name,
    nodes: nodesOf(cluster, 'member/wal'),
    replicas: options.nodes,
    generator: await startGenerator(sandbox, { type: 'etcd', urls: cluster.urls }, options)
  }
}

export function nodesOf(
  cluster: { readonly pids: readonly number[]; readonly directories: readonly string[] },
  log: string
): SubjectNode[] {
  return cluster.directories.map((directory, i) => {
    return { pid: cluster.pids[i] ?? 0, directory, logDirectory: join(directory, log) }
  })
}

export function startGenerator(sandbox: Sandbox, endpoint: Endpoint, data: DataSet) {
  const settings: Settings = { endpoint, data }
  return Generator.start<Job, Outcome>(sandbox, GENERATOR, settings)
}
