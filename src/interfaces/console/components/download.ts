/** What file systems refuse, and what could disguise the extension. */
const UNSAFE_IN_NAME = /[\\/:*?"<>|\p{Cc}\p{Bidi_Control}]+/gu
const NAME_LENGTH_MAX = 200

/** Saves `content` as a file. It gets a type that no browser displays, whatever type it had. */
export function saveAs(name: string, content: Blob): void {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(content.slice(0, content.size, 'application/octet-stream'))
  link.download = name.replace(UNSAFE_IN_NAME, '_').slice(-NAME_LENGTH_MAX).toWellFormed()
  link.click()
  URL.revokeObjectURL(link.href)
}
