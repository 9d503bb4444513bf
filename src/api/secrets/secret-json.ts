/**
 * Secrets and configs as Docker's API shows them. A secret's content is never given back. Source:
 * exchanges 303 to 314 of those that were recorded with dockerd.
 */
import type { Config } from '../../store/tables/configs.ts'
import type { Secret } from '../../store/tables/secrets.ts'

/** One secret or config. */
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
