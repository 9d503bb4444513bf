/**
 * Converts secrets and configs to Docker's API format. A secret's content is never returned.
 * Source: recorded dockerd exchanges 303 to 314.
 */
import type { Config } from '../../store/tables/configs.ts'
import type { Secret } from '../../store/tables/secrets.ts'

export function fileJson(file: Secret | Config): object {
  const { Name, Labels = {}, Templating } = file.spec
  return {
    ID: file.id,
    Version: { Index: file.meta.version },
    CreatedAt: file.meta.createdAt,
    UpdatedAt: file.meta.updatedAt,
    Spec: {
      Name,
      Labels,
      ...('data' in file ? { Data: Buffer.from(file.data).toString('base64') } : {}),
      ...(Templating === undefined ? {} : { Templating }),
    },
  }
}
