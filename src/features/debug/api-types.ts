import * as z from 'zod'

/** A terminal's rows and columns. */
export const terminalSize = z.tuple([z.int().min(0).max(65_535), z.int().min(0).max(65_535)])

export const debugBody = z.object({
  /** By default, the task's node makes an image from BusyBox. */
  Image: z.string().min(1).optional(),
  /** The default is `sh`. */
  Cmd: z.array(z.string()).min(1).optional(),
  /** The rows and columns of the terminal. Without this field, the command gets pipes. */
  ConsoleSize: terminalSize.optional(),
})

export type DebugBody = z.output<typeof debugBody>

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /**
     * Run a command in a new container that shares a task's network and processes. Send
     * `Upgrade: tcp`. Both directions then carry Docker's stream frames. The client sends input as
     * stream 0, where an empty frame ends it, and `[rows, columns]` as stream 4. The last frame
     * from the daemon is an error, or the exit code as stream 5.
     */
    'POST /skein/debug/{target}': {
      access: 'change'
      request: DebugBody
      produces: 'application/vnd.docker.multiplexed-stream'
    }
  }
}
