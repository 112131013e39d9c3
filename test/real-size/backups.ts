import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { runCommand } from '../support/processes/command.ts'
import { TortureCluster } from '../torture/cluster.ts'
import type { Cluster } from './cluster.ts'
import type { Load } from './load.ts'
import { Anomaly, type Model } from './model.ts'
import { CALL_MS_MAX } from './workloads/workload.ts'

/** A backup file, and the model's times at the start and the end of its command. */
interface Backup {
  readonly file: string
  readonly from: number
  readonly until: number
}

/** A chain of backups of the whole cluster, which is checked by restoring it. */
export class Backups {
  readonly #program: string
  readonly #cluster: Cluster
  readonly #model: Model
  #chain: Backup[] = []

  constructor(program: string, cluster: Cluster, model: Model) {
    this.#program = program
    this.#cluster = cluster
    this.#model = model
  }

  /** The first backup after a restore is a full one, and the others are incremental. */
  async create(): Promise<void> {
    const file = join(this.#cluster.nodes.options.directory, `${this.#chain.length}.backup`)
    const parent = this.#chain.at(-1)
    const from = this.#model.now()
    await this.#run(['backup', file, ...(parent ? ['--since', parent.file] : [])])
    this.#chain.push({ file, from, until: this.#model.now() })
  }

  /**
   * Restores the newest backup over the cluster, while nobody writes. The result must be the model
   * at one moment of that backup, and the model continues from there.
   */
  async restore(load: Load): Promise<void> {
    const backup = this.#chain.at(-1)
    if (backup === undefined) throw new Error('there is no backup to restore')
    await this.#run(['restore', backup.file, '--delete-others', '--yes'])
    const restored = await load.readAll()
    this.#model.checkSnapshot('the restored backup', restored, backup)
    this.#model.reset(restored)
    for (const { file } of this.#chain) rmSync(file)
    this.#chain = []
  }

  async #run(args: readonly string[]): Promise<void> {
    const environment = {
      KEYMESH_CLUSTER_KEY: TortureCluster.clusterKey,
      KEYMESH_SEED: this.#cluster.nodes.seeds.join(),
      KEYMESH_TIMEOUT: `${CALL_MS_MAX}ms`
    }
    const { code, stderr } = await runCommand(args, { program: this.#program, environment })
    if (code !== 0) throw new Anomaly(`keymesh ${args.join(' ')} exited with ${code}:\n${stderr}`)
  }
}
