/**
 * Passes output to a terminal no faster than it can draw it. A browser cannot pause a WebSocket, so
 * in a flood the oldest waiting output is skipped. The newest, which includes the prompt, is kept.
 */

/** Roughly what fits into the terminal's scrollback. */
export const WAITING_BYTES_MAX = 512 * 1024

const SKIPPED = new TextEncoder().encode('\r\n[skein: some output was skipped]\r\n')

interface Output {
  write(bytes: Uint8Array, onDrawn?: () => void): void
}

export function boundedWriter(terminal: Output): (bytes: Uint8Array) => void {
  let waiting: Uint8Array[] = []
  let waitingBytes = 0
  let hasSkipped = false
  let isDrawing = false
  const flush = (): void => {
    const chunks = hasSkipped ? [SKIPPED, ...waiting] : waiting
    waiting = []
    waitingBytes = 0
    hasSkipped = false
    isDrawing = chunks.length > 0
    for (const [index, chunk] of chunks.entries()) {
      terminal.write(chunk, index === chunks.length - 1 ? flush : undefined)
    }
  }
  return (bytes) => {
    waiting.push(bytes)
    waitingBytes += bytes.length
    while (waitingBytes > WAITING_BYTES_MAX && waiting.length > 1) {
      waitingBytes -= waiting.shift()?.length ?? 0
      hasSkipped = true
    }
    if (!isDrawing) flush()
  }
}
