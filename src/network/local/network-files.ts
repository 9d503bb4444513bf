/**
 * What a node keeps of its own networks, below `networks/` of its data directory: a file for each
 * network, synced, for people refer to them; and one for each container that is on any, which says
 * what the kernel has and means nothing after a reboot.
 */
import { mkdir, readdir, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { z } from 'zod'
import { makeDirectoryDurably, removeDurably } from '../../host/files/durable-directory.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import type { HostPortRequest, LocalNetwork, NetworkMember } from './local-network.ts'
import type { Logger } from '../../base/log.ts'

/** A container's place, and the name of its device there. */
export interface Place extends NetworkMember {
  /** `eth0` */
  readonly device: string
}

/** A container that is on networks. */
export interface PlacedContainer {
  readonly id: string
  readonly name: string
  readonly places: readonly Place[]
  readonly ports: readonly HostPortRequest[]
  readonly nameservers?: readonly string[] | undefined
}

const text = z.string()
const texts = z.record(text, text)

const networkShape = z.object({
  id: text,
  name: text,
  createdAt: text,
  isRangeFixed: z.boolean(),
  subnet: text,
  gateway: text,
  labels: texts.optional(),
  options: texts.optional(),
  isInternal: z.boolean().optional(),
})

const containerShape = z.object({
  id: text,
  name: text,
  nameservers: z.array(text).optional(),
  places: z.array(
    z.object({
      network: text,
      containerName: text,
      device: text,
      address: text,
      prefixLength: z.number(),
      gateway: text,
      mac: text,
      aliases: z.array(text).optional(),
    }),
  ),
  ports: z.array(
    z.object({
      containerPort: z.number(),
      protocol: z.enum(['tcp', 'udp', 'sctp']),
      hostAddress: text,
      hostPort: z.number(),
    }),
  ),
})

/** The files of a data directory. */
export class NetworkFiles {
  readonly #networks: string
  readonly #containers: string
  readonly #log: Logger

  constructor(dataDirectory: string, log: Logger) {
    this.#networks = join(dataDirectory, 'networks')
    this.#containers = join(this.#networks, 'containers')
    this.#log = log
  }

  /** Networks that were kept. */
  networks(): Promise<LocalNetwork[]> {
    return this.#readAll(this.#networks, networkShape)
  }

  /** Containers that were on networks when the daemon ended. */
  containers(): Promise<PlacedContainer[]> {
    return this.#readAll(this.#containers, containerShape)
  }

  /** @throws STORAGE_FULL */
  async keepNetwork(network: LocalNetwork): Promise<void> {
    await mkdir(this.#networks, { recursive: true, mode: 0o700 })
    const content = new TextEncoder().encode(`${JSON.stringify(network, undefined, 2)}\n`)
    await writeFileDurably(fileOf(this.#networks, network.id), content)
  }

  async keepContainer(container: PlacedContainer): Promise<void> {
    await mkdir(this.#containers, { recursive: true, mode: 0o700 })
    await writeJsonFile(fileOf(this.#containers, container.id), container)
  }

  dropNetwork(id: string): Promise<void> {
    return removeDurably(fileOf(this.#networks, id))
  }

  dropContainer(id: string): Promise<void> {
    return rm(fileOf(this.#containers, id), { force: true })
  }

  async #readAll<T>(directory: string, shape: z.ZodType<T>): Promise<T[]> {
    await makeDirectoryDurably(directory, 0o700)
    const found: T[] = []
    for (const name of await readdir(directory)) {
      if (!/^[0-9a-z]+\.json$/.test(name)) continue
      const path = join(directory, name)
      const read = shape.safeParse(await readJsonFile(path))
      if (read.success) found.push(read.data)
      else this.#log.warn({ path }, 'a damaged file of a local network is passed over')
    }
    return found
  }
}

function fileOf(directory: string, id: string): string {
  return join(directory, `${basename(id)}.json`)
}
