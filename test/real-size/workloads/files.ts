import { errorCode } from '../../../src/base/platform/errors.ts'
import type { Files } from '../../../src/layers/files/api.ts'
import type { Build } from '../build.ts'
import { ABSENT, Anomaly, type States } from '../model.ts'
import { CALL_MS_MAX, type Workload, type WorkloadContext, type Writer } from './workload.ts'

/** Short, so that the collector deletes the chunks of old versions during the run. */
const GRACE_MS = 3_000
/** The first size is stored in the file's record, and the others in chunks. */
const FILE_BYTES = [
  [16, 4_000],
  [5_000, 300_000],
  [300_000, 3_000_000]
] as const
const BYTES_PER_PATH = 400_000
const SHARE = 0.15
const PATHS_MIN = 6
const ATTEMPTS_MAX = 10
const LEASE_LOST = 'timeout'

/** Files of up to a dozen chunks, which are replaced and deleted. */
export class FileWorkload implements Workload {
  readonly name = 'files'
  readonly writers = 1
  readonly isBulk = true
  readonly #context: WorkloadContext
  readonly #files: Files

  private constructor(context: WorkloadContext, files: Files) {
    this.#context = context
    this.#files = files
  }

  static async open(context: WorkloadContext, build: Build): Promise<FileWorkload> {
    const options = { grace: GRACE_MS, timeout: CALL_MS_MAX }
    return new FileWorkload(context, await build.files.openFiles(context.kv, options))
  }

  async round(writer: Writer): Promise<void> {
    const { model, liveBytes } = this.#context
    const [item = 0] = writer.drawItems(1, PATHS_MIN + (SHARE * liveBytes) / BYTES_PER_PATH)
    const path = `folder-${item % 3}/file-${item}`
    model.checkItem('files.open', path, await this.#read(path))
    if (writer.random.below(4) === 0) {
      await model.write(new Map([[path, ABSENT]]), () => this.#files.delete(path))
      return
    }
    const version = writer.nextVersion()
    const lengths = FILE_BYTES[writer.random.below(FILE_BYTES.length)] ?? FILE_BYTES[0]
    const value = writer.value(path, version, lengths)
    const before = model.current(path)
    await model.write(new Map([[path, String(version)]]), () => this.#write(path, value, before))
  }

  async readAll(): Promise<States> {
    const seen = new Map<string, string>()
    for await (const { path } of this.#files.list('', { recursive: true })) {
      const state = await this.#read(path)
      if (state === ABSENT) throw new Anomaly(`${path} is listed, but cannot be opened`)
      seen.set(path, state)
    }
    return seen
  }

  /** Deletes the unused chunks that are due, and returns whether none remains. */
  async collect(): Promise<boolean> {
    await this.#files.collect({ immediate: true })
    for await (const _ of this.#context.kv.scan({ prefix: 'files/u/', limit: 1 })) return false
    return true
  }

  /** An upload loses its lease if a fault outlasts the grace. It must then have no effect. */
  async #write(path: string, value: Buffer, before: string): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        await this.#files.write(path, value)
        return
      } catch (error) {
        if (errorCode(error) !== LEASE_LOST || attempt === ATTEMPTS_MAX) throw error
      }
      if ((await this.#read(path)) !== before) throw new Anomaly(`a failed upload changed ${path}`)
    }
  }

  async #read(path: string): Promise<string> {
    const file = await this.#files.open(path)
    return this.#context.content.stateOf(path, await file?.bytes())
  }
}
