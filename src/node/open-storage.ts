import fs from 'node:fs'
import path from 'node:path'
import {
  type Disk,
  DiskFault,
  isOutOfSpace,
  mayPass,
  type Origin,
  type RestorableFile
} from '../base/platform/disk.ts'
import { errorMessage } from '../base/platform/errors.ts'
import type { Logger } from '../base/platform/logger.ts'
import type { StateStore } from '../base/platform/state-store.ts'
import { generateIdentity, isKeyPair } from '../base/transport/mesh/libp2p-host.ts'
import { fileDamaged } from '../core/mesh/identity/identity.ts'
import { OLD_STORES } from '../core/migration/stores/old-stores.ts'
import type { NodeLimits } from '../core/runtime/limits.ts'
import { makeDirectory } from '../core/storage/disk/directory-sync.ts'
import { releaseToStart } from '../core/storage/disk/disk-reserve.ts'
import { attempt } from '../core/storage/disk/file-errors.ts'
import { openFiles, replaceFile } from '../core/storage/disk/files.ts'
import { OriginFile } from '../core/storage/disk/origin-file.ts'
import { EntriesDamaged, StoreDamaged, StoreNeedsRestart } from '../core/storage/errors.ts'
import { MAPPED_TABLES } from '../core/storage/leveldb/database/table-options.ts'
import { openWithinIndexMemory } from '../core/storage/leveldb/repair/index-memory.ts'
import { awaitsTableRepair } from '../core/storage/leveldb/repair/table-repair.ts'
import { openVerifiedLevel } from '../core/storage/leveldb/verification/verified-store.ts'
import { extraStorageFiles, openValueFilesMax, verifiedTablesMax } from './connection-limits.ts'
import { claimDataDirectory, hideFromGit, protectDataDirectory } from './data-directory.ts'
import { InvalidOptions } from './options.ts'
import { rollBackDamagedBatch } from './store-rollback.ts'

export const KEY_FILE = 'node.key'

const logDirectory = (data: string): string => path.join(data, 'log')

const stateDirectory = (data: string): string => path.join(data, 'state')

type StoreOptions = NodeLimits & { readonly logger: Logger }

export function createDataDirectory(directory: string): void {
  try {
    makeDirectory(directory)
    hideFromGit(directory)
  } catch (cause) {
    const reason = errorMessage(cause)
    const message = `data: cannot create ${directory}: ${reason}`
    const fault = new DiskFault(message, { cause })
    if (mayPass(fault)) throw fault
    throw new InvalidOptions(message, { cause })
  }
}

export interface OpenedStore extends StateStore {
  readonly logDisk: Disk
  readonly valueDisk: Disk
  readonly origin: Origin
}

export async function openStore(data: string, limits: StoreOptions): Promise<OpenedStore> {
  const release = claimDataDirectory(data)
  try {
    // A mapped table needs no file descriptor.
    const openTablesMax = Math.min(limits.openTablesMax, MAPPED_TABLES + extraStorageFiles())
    const logDisk = openFiles(logDirectory(data))
    const valueDisk = openFiles(stateDirectory(data), openValueFilesMax())
    protectDataDirectory(data, limits.logger)
    const origin = new OriginFile(logDirectory(data))
    const store = await openWithReserve(data, logDisk, { ...limits, openTablesMax })
    const close = (done: () => void): void => {
      const renewed = origin.close()
      store.close(() => {
        for (const disk of [logDisk, valueDisk]) disk.close()
        void renewed.then(release).then(done)
      })
    }
    return { ...store, logDisk, valueDisk, origin, close }
  } catch (error) {
    release()
    throw error
  }
}

/**
 * Opens LevelDB. If the disk is full, frees all of the node's reserved disk space and retries once.
 */
async function openWithReserve(
  data: string,
  files: Disk,
  limits: StoreOptions
): Promise<StateStore> {
  releaseToStart(files, limits.diskReserveBytes)
  const directory = stateDirectory(data)
  const repairLogs = () => rollBackDamagedBatch(directory, files, limits.logger)
  const readLimits = {
    layoutBytesMax: limits.tableIndexBytes / 4,
    openFilesMax: verifiedTablesMax()
  }
  const options = { ...limits, migration: OLD_STORES, repairLogs, readLimits }
  const open = () =>
    openWithinIndexMemory(directory, limits, (openTablesMax) =>
      openVerifiedLevel(directory, { ...options, openTablesMax })
    )
  try {
    return await open()
  } catch (error) {
    if (!isOutOfSpace(error)) throw error
    releaseToStart(files, 0)
    return open()
  }
}

/** Corrects the advice to replace the node, if a restart is enough. The store must be closed. */
export function diagnose<T>(data: string, fault: T): T | StoreNeedsRestart {
  if (fault instanceof EntriesDamaged) return new StoreNeedsRestart(fault)
  const isRepairable = fault instanceof StoreDamaged && awaitsTableRepair(stateDirectory(data))
  return isRepairable ? new StoreNeedsRestart(fault) : fault
}

/** Generates the private key on the first start and makes it durable before it is used. */
export async function loadNodeKey(data: string): Promise<Uint8Array> {
  const file = path.join(data, KEY_FILE)
  if (!fs.existsSync(file)) writeNodeKey(file, await generateIdentity())
  const key = attempt(`read ${file}`, () => fs.readFileSync(file))
  if (!isKeyPair(key)) throw fileDamaged(`${file} is damaged`)
  return key
}

/** The file of the private key `key`, for scrubs. */
export function nodeKeyFile(data: string, key: Uint8Array): RestorableFile {
  const file = path.join(data, KEY_FILE)
  return {
    name: KEY_FILE,
    isIntact: () => attempt(`read ${file}`, () => fs.readFileSync(file).equals(key)),
    restore: () => writeNodeKey(file, key)
  }
}

function writeNodeKey(file: string, key: Uint8Array): void {
  attempt(`write ${file}`, () => replaceFile(file, key))
}
