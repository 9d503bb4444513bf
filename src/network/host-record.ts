/**
 * Records this node's changes to the host in one JSON file in the data directory. The file is
 * written in full and synced before each change, and removed once everything is restored. If the
 * file is damaged, the changed settings are unknown, so they stay until the next reboot.
 */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setAside } from '../base/damaged-file.ts'
import type { Logger } from '../base/log.ts'
import { writeFileDurably } from '../base/durable-file.ts'
import { errorText } from '../base/errors.ts'
import { isRecord } from '../base/json.ts'
import { readPrivateFile } from '../identity/key-file.ts'
import type { ChangedSetting, HostRecord, HostRecordStore } from './host-settings.ts'
import { withBallast } from '../host/ballast.ts'

const FILE = 'host.json'
const VERSION = 1

/**
 * Returns the record store of a data directory. The directory must exist before the first write.
 */
export function hostRecordFile(dataDirectory: string, log: Logger): HostRecordStore {
  const path = join(dataDirectory, FILE)
  return {
    async read() {
      const bytes = await readPrivateFile(path)
      if (bytes === undefined) return undefined
      try {
        return decode(JSON.parse(new TextDecoder().decode(bytes)))
      } catch (cause) {
        const effect = `reboot to undo the kernel settings that it recorded (${errorText(cause)})`
        await setAside(log, path, effect)
        return undefined
      }
    },
    write: (record) => {
      const text = `${JSON.stringify({ version: VERSION, ...record }, undefined, 2)}\n`
      return withBallast(dataDirectory, () =>
        writeFileDurably(path, new TextEncoder().encode(text)),
      )
    },
    remove: () => rm(path, { force: true }),
  }
}

function decode(value: unknown): HostRecord {
  if (!isRecord(value) || value['version'] !== VERSION) throw new Error('unknown version')
  const { changed } = value
  if (!Array.isArray(changed)) throw new Error('"changed" is not a list')
  return {
    nodeId: stringField(value, 'nodeId'),
    kernel: stringField(value, 'kernel'),
    changed: changed.map((entry): ChangedSetting => {
      if (!isRecord(entry)) throw new Error('a setting is not an object')
      return {
        name: stringField(entry, 'name'),
        was: stringField(entry, 'was'),
        made: stringField(entry, 'made'),
      }
    }),
  }
}

function stringField(value: Readonly<Record<string, unknown>>, name: string): string {
  const found = value[name]
  if (typeof found !== 'string') throw new Error(`${name} is not a string`)
  return found
}
