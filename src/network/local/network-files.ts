/**
 * Stores node-local networks under `networks/` in the data directory. Each network has a file,
 * which is written durably because users refer to the network. Each connected container has a file
 * that describes its kernel state and is meaningless after a reboot.
 */
import { mkdir, readdir, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import * as z from 'zod'
import { setAside } from '../../base/damaged-file.ts'
import { makeDirectoryDurably, removeDurably } from '../../host/files/durable-directory.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import type { LocalNetwork, NetworkedContainer, NetworkMember } from './local-network.ts'
import type { Logger } from '../../base/log.ts'

/** A container's endpoint together with the name of its interface. */
export interface DeviceEndpoint extends NetworkMember {
  /** The interface name, such as `eth0`. */
  readonly device: string
}

/** A container that is connected to networks. Its endpoints are stored as `places`. */
export interface ConnectedContainer extends Omit<NetworkedContainer, 'endpoints'> {
  readonly endpoints: readonly DeviceEndpoint[]
}

const text = z.string()
const stringMap = z.record(text, text)

const subnetRequestSchema = z.object({
  subnet: text,
  gateway: text.optional(),
  ipRange: text.optional(),
  auxAddresses: stringMap.optional(),
})

const subnetSchema = subnetRequestSchema.extend({
  gateway: text,
  given: subnetRequestSchema.optional(),
  isAutomatic: z.boolean().optional(),
})

const storedNetworkSchema = z.object({
  id: text,
  name: text,
  createdAt: text,
  isRangeFixed: z.boolean(),
  subnet: text,
  gateway: text,
  labels: stringMap.optional(),
  options: stringMap.optional(),
  isInternal: z.boolean().optional(),
  isAttachable: z.boolean().optional(),
  ipamOptions: stringMap.optional(),
  subnets: z.array(subnetSchema).optional(),
  hasIpv6: z.boolean().optional(),
})

/** The files of release 0.2.0 have a single subnet and no `subnets`. */
const networkSchema = storedNetworkSchema.transform((network): LocalNetwork => {
  const { subnet, gateway, isRangeFixed } = network
  const only = { subnet, gateway, isAutomatic: !isRangeFixed }
  return { ...network, subnets: network.subnets ?? [only] }
})

const storedContainerSchema = z.object({
  id: text,
  name: text,
  hostname: text.optional(),
  project: text.optional(),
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
      ipv6: z.object({ address: text, prefixLength: z.number(), gateway: text }).optional(),
      gatewayPriority: z.number().optional(),
      links: z.array(z.object({ name: text, alias: text })).optional(),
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

const containerSchema = storedContainerSchema.transform(
  ({ places, ...container }): ConnectedContainer => ({ ...container, endpoints: places }),
)

/** Reads and writes the network files of a data directory. */
export class NetworkFiles {
  readonly #networksDirectory: string
  readonly #containersDirectory: string
  readonly #log: Logger

  constructor(dataDirectory: string, log: Logger) {
    this.#networksDirectory = join(dataDirectory, 'networks')
    this.#containersDirectory = join(this.#networksDirectory, 'containers')
    this.#log = log
  }

  /** Reads the stored networks. */
  networks(): Promise<LocalNetwork[]> {
    return this.#readAll(this.#networksDirectory, networkSchema, 'create the network again')
  }

  /** Reads the containers that were connected when the daemon exited. */
  containers(): Promise<ConnectedContainer[]> {
    return this.#readAll(this.#containersDirectory, containerSchema, 'restart the container')
  }

  /** @throws STORAGE_FULL */
  async saveNetwork(network: LocalNetwork): Promise<void> {
    await mkdir(this.#networksDirectory, { recursive: true, mode: 0o700 })
    const content = new TextEncoder().encode(`${JSON.stringify(network, undefined, 2)}\n`)
    await writeFileDurably(filePath(this.#networksDirectory, network.id), content)
  }

  async saveContainer({ endpoints, ...container }: ConnectedContainer): Promise<void> {
    await mkdir(this.#containersDirectory, { recursive: true, mode: 0o700 })
    const stored = { ...container, places: endpoints }
    await writeJsonFile(filePath(this.#containersDirectory, container.id), stored)
  }

  dropNetwork(id: string): Promise<void> {
    return removeDurably(filePath(this.#networksDirectory, id))
  }

  dropContainer(id: string): Promise<void> {
    return rm(filePath(this.#containersDirectory, id), { force: true })
  }

  async #readAll<T>(directory: string, schema: z.ZodType<T>, remedy: string): Promise<T[]> {
    await makeDirectoryDurably(directory, 0o700)
    const found: T[] = []
    for (const name of await readdir(directory)) {
      if (!/^[0-9a-z]+\.json$/.test(name)) continue
      const path = join(directory, name)
      const parsed = schema.safeParse(await readJsonFile(path))
      if (parsed.success) found.push(parsed.data)
      else await setAside(this.#log, path, remedy)
    }
    return found
  }
}

function filePath(directory: string, id: string): string {
  return join(directory, `${basename(id)}.json`)
}
