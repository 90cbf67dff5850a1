import { httpRequest } from './http-request.ts';

/** The jobs of the service. Write each one in its own file in this folder, and add it here. */
export const JOBS = [httpRequest];
