import { UserError } from '../../cluster/arguments.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { startEtcd } from '../rig/etcd.ts'
import { Generator } from '../rig/generator.ts'
import { startKeyMesh } from '../rig/keymesh.ts'
import type { Endpoint } from '../ycsb/generator.ts'
import { chosenSystems, ETCD_ARGS } from '../ycsb/subjects.ts'
import type { LayoutName } from './application.ts'
import type { Job, Outcomes, Settings } from './generator.ts'
import type { Options } from './options.ts'

/** A running cluster, and the process that runs the application on it. */
export interface Subject {
  /** A build of KeyMesh, or a version of etcd. */
  readonly system: string
  /** Undefined for etcd, to which a tag means nothing. */
  readonly layout: LayoutName | undefined
  readonly pids: readonly number[]
  run<Type extends Job['type']>(job: Job & { readonly type: Type }): Promise<Outcomes[Type]>
}

const GENERATOR = new URL('generator.ts', import.meta.url)
/** A delivery of TPC-C compares and writes more keys than etcd's default of 128. */
const ETCD_TXN_ARGS = ['--max-txn-ops', '1024']

export async function startSubjects(sandbox: Sandbox, options: Options): Promise<Subject[]> {
  const { application, sizes, mix, nodes, partitions } = options
  const subjects: Subject[] = []
  const add = async (subject: Omit<Subject, 'run'>, endpoint: Endpoint): Promise<void> => {
    const layout = subject.layout ?? 'plain'
    const settings: Settings = { application, sizes, mix, endpoint, layout }
    const generator = await Generator.start<Job, unknown>(sandbox, GENERATOR, settings)
    subjects.push({ ...subject, run: generator.run.bind(generator) as Subject['run'] })
  }
  const { builds, etcdName } = chosenSystems(options)
  for (const layout of options.layouts) {
    for (const [system, { program, client }] of builds) {
      const name = `${system}-${layout}`
      const cluster = await startKeyMesh(sandbox, nodes, partitions, { name, program })
      if (!(await cluster.waitUntilBalanced(0)))
        throw new UserError(`the leaders of ${name} did not become balanced`)
      const { pids, seeds } = cluster
      await add({ system, layout, pids }, { type: 'keymesh', seeds, client })
    }
  }
  if (etcdName !== undefined) {
    const args = [...ETCD_ARGS, ...ETCD_TXN_ARGS]
    const { pids, urls } = await startEtcd(sandbox, nodes, undefined, args)
    await add({ system: etcdName, layout: undefined, pids }, { type: 'etcd', urls })
  }
  return subjects
}
