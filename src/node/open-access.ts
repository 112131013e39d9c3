import { errorMessage } from '../base/platform/errors.ts'
import { nonBlockingWriter, RotatedFile } from '../base/platform/log-output.ts'
import type { Safeguards } from '../base/protocol/health/access.ts'
import { openLibp2p } from '../base/transport/mesh/libp2p.ts'
import { recoverySecretOf, sha256 } from '../client/auth/cryptography.ts'
import { CLIENT_ADDRESS_KEY } from '../client/auth/token-transport.ts'
import type { AuditOutput } from '../core/auth/audit-log.ts'
import type { AccessDeps, ClientAddress } from '../core/runtime/ports.ts'
import { linkSocketLimit } from './connection-limits.ts'
import { type CheckedOptions, InvalidOptions } from './options.ts'
import { verifyToken } from './verify-token.ts'

/** Rejects with InvalidOptions if the audit log cannot be opened. */
export async function openAccess(
  options: CheckedOptions,
  {
    privateKey,
    certificates
  }: { readonly privateKey: Uint8Array } & Pick<AccessDeps, 'certificates'>
): Promise<AccessDeps> {
  const { clientListen: listen, clientAnnounce: announce, audit } = options
  const clientAddress: ClientAddress = {
    recoveryHash: sha256(recoverySecretOf(privateKey)),
    open: (done) => {
      const host = { privateKey, listen, announce, clusterKey: CLIENT_ADDRESS_KEY }
      openLibp2p({
        ...host,
        role: 'node',
        acceptsNodes: false,
        socketsMax: linkSocketLimit()
      }).then(done, (error) => done(errorMessage(error)))
    }
  }
  return {
    clientAddress,
    verifyToken,
    adminToken: options.httpToken,
    safeguards: safeguardsOf(options),
    certificates,
    audit: audit && {
      ...audit,
      redisNeeds: (await import('../interfaces/redis/request-needs.ts')).redisNeeds,
      output: openOutput(audit.target)
    }
  }
}

/** S3 always requires a signature, so the HTTP token does not apply to it. */
function safeguardsOf({ http, redis, s3, httpToken, tls }: CheckedOptions): Safeguards {
  const [tokenPort, tlsPort] = [http ?? redis, http ?? redis ?? s3]
  return {
    token: tokenPort && httpToken !== undefined,
    tls: tlsPort && tls !== undefined,
    'client-certificate': tlsPort && tls?.clientCa !== undefined
  }
}

function openOutput(target: string): AuditOutput {
  if (target === 'stderr') return { write: nonBlockingWriter(2), close: () => {} }
  try {
    return new RotatedFile(target)
  } catch (cause) {
    throw new InvalidOptions(`audit: cannot open ${target}: ${errorMessage(cause)}`, { cause })
  }
}
