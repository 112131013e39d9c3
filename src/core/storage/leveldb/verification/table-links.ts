import fs from 'node:fs'
import path from 'node:path'
import { Worker } from 'node:worker_threads'
import type { Cancel, Timers } from '../../../../base/platform/clock.ts'
import { errorCode } from '../../../../base/platform/errors.ts'
import { realTimers } from '../../../../base/platform/system.ts'
import { removeTemporary } from '../../../../base/platform/temporary-files.ts'
import { ignoringFileErrors } from '../../disk/file-errors.ts'
import { fileName, LINK_PREFIX } from '../formats/file-names.ts'

/** How often to look for new tables if the directory cannot be watched. */
const POLL_MS = 20
/** How long to wait before the next attempt to remove a link. */
const UNLINK_RETRY_MS = 10_000

/** `ulimit -d` counts the whole range for compiled code, which has 512 MiB by default. */
const WATCHER_LIMITS = { codeRangeSizeMb: 4 }

/**
 * The code of the worker thread that links new tables. The main thread could miss a table that
 * LevelDB creates and deletes within one long turn of the event loop. The code is a string so that
 * it needs no support from bundlers.
 */
const WATCHER = String.raw`
const fs = require('node:fs')
const path = require('node:path')
const { parentPort, workerData } = require('node:worker_threads')
const { directory, prefix, freeBytesMin } = workerData

fs.watch(directory, (event, name) => {
  if (event !== 'rename' || !/^\d+\.ldb$/.test(name)) return
  const table = path.join(directory, name)
  const link = path.join(directory, prefix + path.parse(name).name)
  try {
    if (fs.existsSync(table)) return fs.linkSync(table, link)
    const { blocks, bavail, bsize } = fs.statfsSync(directory)
    if (blocks > 0 && bavail * bsize < freeBytesMin) fs.unlinkSync(link)
  } catch (error) {
    // The main thread notices if a link is missing.
    if (error.syscall === undefined) throw error
  }
  parentPort.postMessage('changed')
})
parentPort.postMessage('watching')
`

interface TableLinksOptions {
  readonly directory: string
  /** The name of a link is this prefix and the number of its table. */
  readonly prefix: string
  /** With less free disk space, a link is removed as soon as LevelDB deletes its table. */
  readonly freeBytesMin: number
}

/** Hard links that keep tables readable after LevelDB has deleted them. Any link may be missing. */
export class TableLinks {
  /** Called when LevelDB may have deleted a table. */
  onChange: (() => void) | undefined
  readonly #options: TableLinksOptions
  #worker: Worker | undefined
  #poll: NodeJS.Timeout | undefined
  readonly #timers: Timers
  /** The links that wait for another attempt to remove them. */
  readonly #retries = new Map<string, Cancel>()
  #isStopped = false

  constructor(options: TableLinksOptions, timers: Timers = realTimers) {
    this.#timers = timers
    this.#options = options
  }

  pathOf(table: number): string {
    const { directory, prefix } = this.#options
    return path.join(directory, prefix + path.parse(fileName(table, 'ldb')).name)
  }

  add(table: number): void {
    const file = path.join(this.#options.directory, fileName(table, 'ldb'))
    ignoringFileErrors(() => fs.linkSync(file, this.pathOf(table)))
  }

  /** Removes the table's link in the background. */
  remove(table: number): void {
    this.#unlink(this.pathOf(table))
  }

  /** Removes any link, at once if possible. */
  removeFile(link: string): void {
    if (!removeTemporary(link)) this.#unlink(link)
  }

  /**
   * Retries until the store closes, because a link would keep the space of a deleted table. On
   * Windows, it cannot be removed while LevelDB has the table open.
   */
  #unlink(link: string): void {
    this.#retries.delete(link)
    fs.unlink(link, (error) => {
      if (error === null || errorCode(error) === 'ENOENT' || this.#isStopped) return
      this.#retries.set(
        link,
        this.#timers.after(UNLINK_RETRY_MS, () => this.#unlink(link))
      )
    })
  }

  /** Starts to link each table as soon as LevelDB creates it. Later calls do nothing. */
  async watch(): Promise<void> {
    if (this.#worker !== undefined || this.#poll !== undefined) return
    const onChange = (): void => this.onChange?.()
    const poll = (): void => {
      this.#poll = setInterval(onChange, POLL_MS).unref()
    }
    try {
      const options = { eval: true, execArgv: [], env: {}, workerData: this.#options }
      const worker = new Worker(WATCHER, { ...options, resourceLimits: WATCHER_LIMITS })
      worker.on('message', onChange).once('error', poll)
      this.#worker = worker
      await new Promise((resolve) => worker.once('message', resolve).once('exit', resolve))
    } catch {
      // Fall back to polling if the process is not allowed to start a thread.
      poll()
    }
  }

  async stopWatching(): Promise<void> {
    this.onChange = undefined
    this.#isStopped = true
    for (const cancel of this.#retries.values()) cancel()
    await this.#worker?.terminate()
    clearInterval(this.#poll)
  }
}

/**
 * Removes the hard links that match `isUnused`. Any that cannot be removed are left for the next
 * start.
 */
export function removeLinks(directory: string, isUnused: (name: string) => boolean): void {
  ignoringFileErrors(() => {
    for (const name of fs.readdirSync(directory)) {
      if (!name.startsWith(LINK_PREFIX) || !isUnused(name)) continue
      removeTemporary(path.join(directory, name))
    }
  })
}
