import { COPY_TARGETS_SINCE } from '../backup/copy-target.ts'
import { CLEAR_SINCE } from '../commands/clear.ts'
import {
  type Command,
  decodeCommand,
  type Operation,
  operationTypeOf
} from '../commands/command.ts'
import { ANCHORED_CLAIMS_SINCE } from '../commands/idempotency.ts'
import { WRITE_BATCHES_SINCE } from '../commands/write-batch.ts'
import { LOG_READS_SINCE } from '../commit/log-read.ts'
import { ONE_RESULT_SINCE } from '../commit/transaction.ts'
import { hasScanHints, SCAN_HINTS_SINCE } from '../reads/scan.ts'
import { settingsSince } from '../settings/table.ts'
import { PROTOCOL_VERSION } from './handshake.ts'
import type { Request, RequestKind } from './request.ts'

/*
 * The cluster version that a format requires. A node of the previous release closes the link when
 * it receives an unknown format, and then gets no more log entries. A new format is therefore used
 * only after `keymesh cluster upgrade`. Only those that the previous release lacks are declared:
 * a new kind in its table, and a new field as a condition in the function that reads the table.
 * See docs/contributing/wire-format.md.
 */

const NEW_FRAMES: { readonly [kind: number]: number } = {}
const NEW_OPERATIONS: { readonly [Type in Operation['type']]?: number } = {
  clear: CLEAR_SINCE,
  'copy-target': COPY_TARGETS_SINCE,
  'write-batch': WRITE_BATCHES_SINCE
}
const NEW_REQUESTS: { readonly [Kind in RequestKind]?: number } = { 'log-read': LOG_READS_SINCE }

/** What every other format requires. */
const ANY_VERSION = 1

export const frameSince = (kind: number): number => NEW_FRAMES[kind] ?? ANY_VERSION

export function commandSince({ operation }: Command): number {
  if (operation.type === 'change-cluster' && operation.change.type === 'set')
    return settingsSince(operation.change.settings)
  if (operation.type === 'transact' && operation.hasOneResult) return ONE_RESULT_SINCE
  if (operation.type === 'claim' && operation.anchor !== undefined) return ANCHORED_CLAIMS_SINCE
  return NEW_OPERATIONS[operation.type] ?? ANY_VERSION
}

/** Throws Malformed if the request's command cannot be decoded. */
export function requestSince({ kind, body }: Pick<Request, 'kind' | 'body'>): number {
  if (kind === 'mutate' && operationTypeOf(body) !== undefined)
    return commandSince(decodeCommand(body))
  if (kind === 'scan' && hasScanHints(body)) return SCAN_HINTS_SINCE
  return NEW_REQUESTS[kind] ?? ANY_VERSION
}

export function upgradeRequiredMessage(since: number, clusterVersion: number): string {
  return (
    `the request needs cluster version ${since}, but the cluster runs version ` +
    `${clusterVersion}; update all nodes, then run "keymesh cluster upgrade"`
  )
}

export const isOlderVersion = (clusterVersion: number): boolean => clusterVersion < PROTOCOL_VERSION
