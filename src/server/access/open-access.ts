import type { AuditOutput } from '../../auth/audit-log.ts'
import { recoverySecretOf, sha256 } from '../../auth/cryptography.ts'
import { CLIENT_ADDRESS_KEY } from '../../auth/token-transport.ts'
import { errorMessage } from '../../platform/errors.ts'
import { nonBlockingWriter, RotatedFile } from '../../platform/log-output.ts'
import { openLibp2p } from '../../transport/libp2p.ts'
import { type CheckedOptions, InvalidOptions } from '../options.ts'
import type { AccessDeps, ClientAddress } from '../ports.ts'

/** Rejects with InvalidOptions if the audit log cannot be opened. */
export async function openAccess(
  options: CheckedOptions,
  privateKey: Uint8Array
): Promise<AccessDeps> {
  const { clientListen: listen, clientAnnounce: announce, audit } = options
  const clientAddress: ClientAddress = {
    recoveryHash: sha256(recoverySecretOf(privateKey)),
    open: (done) => {
      const host = { privateKey, listen, announce, clusterKey: CLIENT_ADDRESS_KEY }
      openLibp2p({ ...host, role: 'node', acceptsNodes: false }).then(done, (error) =>
        done(errorMessage(error))
      )
    }
  }
  return {
    clientAddress,
    adminToken: options.httpToken,
    audit: audit && {
      ...audit,
      redisNeeds: (await import('../../redis/request-needs.ts')).redisNeeds,
      output: openOutput(audit.target)
    }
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
