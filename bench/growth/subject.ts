import { pathToFileURL } from 'node:url'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { buildCommit } from '../compare/build.ts'
import type { Job, Outcome } from '../load/job.ts'
import { Generator } from '../rig/generator.ts'
import { type Build, buildAt, CURRENT_BUILD } from '../rig/keymesh.ts'
import type { Endpoints } from './endpoints.ts'
import type { Options } from './options.ts'
import type { Api, GrowthLoad, KeySpace } from './workload.ts'

export interface GrowthJob extends Omit<Job, 'load'> {
  readonly api: Api
  readonly load: GrowthLoad
}

export interface GeneratorSettings extends KeySpace {
  readonly endpoints: Endpoints
  /** The URL of the client module. */
  readonly client: string
  readonly callers: number
  /** Whether the load `scan` needs its records. */
  readonly hasRecords: boolean
  /** The URL of a module to import before the client. */
  readonly preload?: string
}

/** A cluster and its load generator. */
export interface Subject {
  /** A `pinned` node has a core of this machine. An `external` cluster was already running. */
  readonly kind: 'emulated' | 'pinned' | 'external'
  readonly variant?: string | undefined
  readonly endpoints: Endpoints
  readonly generator: Generator<GrowthJob, Outcome>
  /** Of the nodes; empty for an external cluster. */
  readonly pids: readonly number[]
  /** An emulated cluster is paused while the others are measured. */
  readonly emulation?: {
    resume(slowdown: number): Promise<void>
    pause(): Promise<void>
  }
}

export function clusterName({
  nodes,
  kind,
  variant
}: Pick<Subject, 'kind' | 'variant'> & { readonly nodes: number }): string {
  return `${nodes} ${kind}${variant === undefined ? '' : ` (${variant})`}`
}

export function buildOf(commit: string | undefined): Build {
  return commit === undefined ? CURRENT_BUILD : buildAt(pathToFileURL(`${buildCommit(commit)}/`))
}

/** The callers and the keys grow with the cluster. */
export function startGenerator(
  sandbox: Sandbox,
  target: Omit<GeneratorSettings, 'callers' | 'keys' | 'hasRecords'>,
  { inFlight, keys, loads }: Options
): Promise<Subject['generator']> {
  const nodes = target.endpoints.urls.length
  const size = { callers: nodes * inFlight, keys: nodes * keys }
  const settings: GeneratorSettings = { ...target, ...size, hasRecords: loads.includes('scan') }
  return Generator.start(sandbox, new URL('./generator.ts', import.meta.url), settings)
}
