// Edge runtimes and browsers have no Buffer.

export function toBase64Url(bytes: Uint8Array): string {
  const base64 = btoa(bytes.reduce((text, byte) => text + String.fromCharCode(byte), ''))
  return base64.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')
}

/** Returns undefined unless `text` is unpadded base64url. */
export function fromBase64Url(text: string): Uint8Array | undefined {
  if (text.length % 4 === 1 || !/^[\w-]*$/.test(text)) return undefined
  const binary = atob(text.replaceAll('-', '+').replaceAll('_', '/'))
  return Uint8Array.from(binary, (character) => character.charCodeAt(0))
}
