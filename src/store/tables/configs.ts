/** The table of configs: small files for tasks, which every node may read. */
import { byteArray, fields, identifier, text } from '../transactions/shape.ts'
import type { ConfigSpec } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'
import { fileRotation, type FileRotation } from './file-rotation.ts'

/** A config. Its content never changes. */
export interface Config extends StoredObject {
  readonly spec: ConfigSpec
  readonly rotation?: FileRotation
  readonly data: Uint8Array
}

export const configs: TableDefinition<Config, 'name'> = {
  since: requiredFormat('configs'),
  indexes: { name: (config) => config.spec.Name },
  unique: {
    index: 'name',
    conflictMessage: (config) => `config ${config.spec.Name} already exists`,
  },
  shape: fields({
    id: identifier,
    spec: fields({ Name: text }),
    data: byteArray,
    rotation: fileRotation,
  }),
}
