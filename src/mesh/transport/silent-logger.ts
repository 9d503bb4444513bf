/** A silent logger for libp2p, which would trace every frame. The mesh logs what matters itself. */
import type { ComponentLogger, Logger } from '@libp2p/interface'

export const silentLog: Logger = Object.assign(() => {}, {
  error: () => {},
  trace: () => {},
  enabled: false,
  newScope: (): Logger => silentLog,
})

export const silentComponentLogger: ComponentLogger = { forComponent: () => silentLog }
