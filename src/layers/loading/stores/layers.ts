import { type LayerLayout, markerOf } from '../../../client/keys/claim-prefix.ts'
import { LAYOUT as MQTT_LAYOUT } from '../../aedes/layout.ts'
import { BUCKETS, CHUNKS, FILES, LAYOUT as FILES_LAYOUT } from '../../files/layout.ts'
import { LAYOUT as TABLES_LAYOUT } from '../../tables/catalogue.ts'
import { FilesRestore } from './files.ts'
import { MqttRestore } from './mqtt.ts'
import type { StoreJob, StoreRestore } from './store-restore.ts'
import { TablesRestore } from './tables.ts'

export interface Layer {
  readonly layout: LayerLayout
  /** The value of the key that marks a store of this layer. */
  readonly marker: string
  /** Names a store in messages. */
  readonly noun: string
  /** The sections whose keys only the layer's StoreRestore may write. */
  readonly sections: readonly string[]
  /** The section in which an application can write several keys in one transaction. */
  readonly rows?: string
  /** A section whose keys never change, so that adding them does no harm. */
  readonly immutable?: string
  /** How to restore a part of a store. */
  readonly advice: string
  /** Whether the keys that begin with `from` can be restored on their own, beginning with `to`. */
  canRestore(from: string, to: string): boolean
  restore(job: StoreJob): StoreRestore
}

const WHOLE_TABLE = /^r\/[^/]+\/$/

export const FILES_LAYER: Layer = {
  layout: FILES_LAYOUT,
  marker: markerOf(FILES_LAYOUT),
  noun: 'file store',
  sections: FILES_LAYOUT.sections.filter((section) => section !== BUCKETS),
  immutable: CHUNKS,
  advice: 'use --folder or --file, or the prefix of the whole store',
  canRestore: (from, to) => from.startsWith(FILES) && to.startsWith(FILES),
  restore: (job) => new FilesRestore(job)
}

export const TABLES_LAYER: Layer = {
  layout: TABLES_LAYOUT,
  marker: markerOf(TABLES_LAYOUT),
  noun: 'table store',
  sections: TABLES_LAYOUT.sections,
  rows: 'r/',
  advice: 'use --table, or the prefix of the whole store',
  canRestore: (from, to) =>
    from === to ? from.startsWith('r/') : WHOLE_TABLE.test(from) && WHOLE_TABLE.test(to),
  restore: (job) => new TablesRestore(job)
}

const MQTT_LAYER: Layer = {
  layout: MQTT_LAYOUT,
  marker: markerOf(MQTT_LAYOUT),
  noun: 'MQTT store',
  sections: MQTT_LAYOUT.sections,
  advice: 'use the prefix of the whole store',
  canRestore: (from, to) => from === to,
  restore: (job) => new MqttRestore(job)
}

export const layerOf = (marker: string | undefined): Layer | undefined =>
  [FILES_LAYER, TABLES_LAYER, MQTT_LAYER].find((layer) => layer.marker === marker)
