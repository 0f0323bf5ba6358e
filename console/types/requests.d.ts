// Derives the types of a request and its response from the generated description of the API.

import type { paths } from "./api.js";

export type Method = "get" | "post" | "put" | "patch" | "delete";

type Field<T, K> = NonNullable<T[K & keyof T]>;
type Operation<M, P> = Field<Field<paths, P>, M>;
type Parameters<M, P, In> = Field<Field<Operation<M, P>, "parameters">, In>;
type Content<T> = T extends { content: infer Media } ? Media[keyof Media] : undefined;
/** The client leaves out empty values. */
type Omittable<T> = { [K in keyof T]: T[K] | null | undefined | "" };

/** The routes that support a method. */
export type Path<M extends Method> = {
  [P in keyof paths]: paths[P] extends Record<M, object> ? P : never;
}[keyof paths];

export type Result<M, P> = Content<Field<Field<Operation<M, P>, "responses">, 200 | 201 | 202 | 204 | 207>>;

export interface UntypedOptions {
  path?: unknown;
  query?: unknown;
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
  /** In milliseconds. By default only a GET has one. */
  timeout?: number;
}

export interface Options<M, P> extends UntypedOptions {
  path?: Omit<Parameters<M, P, "path">, "cluster_id">;
  query?: Omittable<Parameters<M, P, "query">>;
  body?: Content<Field<Operation<M, P>, "requestBody">>;
}
