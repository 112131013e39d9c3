import { isIPv4 } from 'node:net'

const BUCKET_NAME = /^(?!.*(\.\.|\.-|-\.))[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/
/** `SERVICE.NAMESPACE.svc` is a whole endpoint in Kubernetes, also before the cluster's domain. */
const KUBERNETES_SERVICE = /^[^.]+\.[^.]+\.svc(\.cluster\.local)?$/

/** What the Host header says about the bucket of a request. */
export type Host =
  | { readonly style: 'path' }
  | { readonly style: 'virtual-hosted'; readonly bucket: string }
  /** The name is in no known domain, so its first labels may or may not be a bucket. */
  | { readonly style: 'unknown'; readonly name: string }

/** Whether S3 allows the name, which it does if the name can be part of a host name. */
export const isBucketName = (name: string): boolean => BUCKET_NAME.test(name) && !isIPv4(name)

/** `domains` are in lower case. The longest one that matches applies. */
export function parseHost(header: string | undefined, domains: readonly string[]): Host {
  const name = (header ?? '').toLowerCase().replace(/\.?(:\d*)?$/, '')
  const [domain] = [...domains, 'localhost']
    .filter((one) => name === one || name.endsWith(`.${one}`))
    .sort((a, b) => b.length - a.length)
  if (name === domain || isIPv4(name) || name.startsWith('[')) return { style: 'path' }
  if (domain === undefined)
    return KUBERNETES_SERVICE.test(name) ? { style: 'path' } : { style: 'unknown', name }
  return { style: 'virtual-hosted', bucket: name.slice(0, -domain.length - 1) }
}

/** The buckets that a client may have put in front of its endpoint to form the host name. */
export function possibleBuckets(name: string): string[] {
  const dots = [...name.slice(0, 64).matchAll(/\./g)]
  return dots.map(({ index }) => name.slice(0, index)).filter(isBucketName)
}
