/* SPDX-License-Identifier: GPL-2.0-or-later WITH Bootloader-exception */
#include <stdbool.h>

#include "pyi_main.h"

/* Make the installed folder the application's home directory. Return false if it cannot be used. */
bool installed_folder_use(struct PYI_CONTEXT *context);

/* Return whether a process from before an upgrade has started this one, and passed its folder on. */
bool installed_folder_inherits_other_build(const struct PYI_CONTEXT *context);

/* Unpack into the installed folder, and remove those of other builds. Return the exit status of `raftberry --unpack`. */
int installed_folder_make(struct PYI_CONTEXT *context);
