import { readFileSync } from 'node:fs'
import type { KeyMesh } from 'keymesh'
import { clientModule } from '../rig/keymesh.ts'

/** How to reach a cluster. Secrets stay in files, because this is passed on a command line. */
export interface Endpoints {
  readonly seeds: readonly string[]
  /** The HTTP URL of each node. */
  readonly urls: readonly string[]
  readonly clusterKeyFile?: string | undefined
  readonly tokenFile?: string | undefined
  readonly httpTokenFile?: string | undefined
}

export const TIMEOUT_MS = 30_000

/** `client` is the URL of the client module. */
export async function connectTo(
  endpoints: Endpoints,
  client: string
): Promise<KeyMesh<Uint8Array>> {
  const { seeds, clusterKeyFile, tokenFile } = endpoints
  const { bytes, connect } = await clientModule(client)
  return await connect({
    seeds,
    codec: bytes,
    timeout: TIMEOUT_MS,
    ...(clusterKeyFile !== undefined && { clusterKey: readSecret(clusterKeyFile) }),
    ...(tokenFile !== undefined && { token: readSecret(tokenFile) })
  })
}

export function httpHeaders({ httpTokenFile, tokenFile }: Endpoints): Record<string, string> {
  const file = httpTokenFile ?? tokenFile
  return file === undefined ? {} : { authorization: `Bearer ${readSecret(file)}` }
}

function readSecret(file: string): string {
  return readFileSync(file, 'utf8').trim()
}
