import { seededRandom } from '../../src/base/platform/random.ts'
import { runClosedLoop } from '../load/closed-loop.ts'
import type { Job as LoadJob, Outcome as LoadOutcome } from '../load/job.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { clientModule } from '../rig/keymesh.ts'
import { connectEtcd } from '../ycsb/etcd-client.ts'
import type { Endpoint } from '../ycsb/generator.ts'
import { LAYOUTS, type LayoutName } from './application.ts'
import { APPLICATIONS } from './applications.ts'
import type { Database } from './database.ts'
import { Driver } from './driver.ts'
import { etcdDatabase } from './etcd-database.ts'
import { keyMeshDatabase } from './keymesh-database.ts'
import type { Options } from './options.ts'

// The process that runs the application on one subject, from the first row to the audit.

export interface Settings extends Pick<Options, 'application' | 'sizes' | 'mix'> {
  readonly endpoint: Endpoint
  readonly layout: LayoutName
}

type Turn = Pick<LoadJob, 'inFlight' | 'rampMs' | 'seconds' | 'pids'>

export type Job =
  | { readonly type: 'load' }
  | { readonly type: 'measure'; readonly turn: Turn }
  | { readonly type: 'audit' }

/** The outcome of each type of job. */
export interface Outcomes {
  readonly load: { readonly rows: number }
  readonly measure: LoadOutcome & { readonly attemptsPerCommit: number }
  readonly audit: { readonly faults: readonly string[] }
}

const { application, sizes, mix, endpoint, layout } = settingsOf<Settings>()
const database = await open(endpoint)
// All subjects get the same rows and the same sequence of transactions.
const random = seededRandom(application)
const workload = APPLICATIONS[application].workload(sizes, LAYOUTS[layout], random)
const driver = new Driver(workload, database, mix, random)

serve<Job, Outcomes[Job['type']]>(async (job) => {
  if (job.type === 'load') return { rows: await driver.load() }
  if (job.type === 'audit') return { faults: await driver.audit() }
  return await measure(job.turn)
})

async function open(endpoint: Endpoint): Promise<Database> {
  if (endpoint.type === 'etcd') return etcdDatabase(await connectEtcd(endpoint.urls))
  const { connect, json, KeyMeshError } = await clientModule(endpoint.client)
  return keyMeshDatabase(await connect({ seeds: endpoint.seeds, codec: json() }), KeyMeshError)
}

async function measure(turn: Turn): Promise<Outcomes['measure']> {
  const { attempts, completed } = driver
  const call = (): Promise<true> => driver.transact().then(() => true)
  const codeOf = (error: unknown): string => {
    const code = database.codeOf(error)
    if (code === undefined) throw error
    return code
  }
  const outcome = await runClosedLoop({ ...turn, firstNode: 0 }, call, codeOf)
  const attemptsPerCommit = (driver.attempts - attempts) / (driver.completed - completed)
  return { ...outcome, attemptsPerCommit }
}
