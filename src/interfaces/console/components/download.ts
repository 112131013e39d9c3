/** Saves `content` as a file. It gets a type that no browser displays, whatever type it had. */
export function saveAs(name: string, content: Blob): void {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(content.slice(0, content.size, 'application/octet-stream'))
  link.download = name.replace(/[^\p{L}\p{N}.-]+/gu, '_').slice(-100)
  link.click()
  URL.revokeObjectURL(link.href)
}
