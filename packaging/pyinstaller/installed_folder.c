/* SPDX-License-Identifier: GPL-2.0-or-later WITH Bootloader-exception */
/* The folder into which the package unpacks the executable once. bootloader.patch calls these functions.
 *
 * PREFIX/bin/raftberry uses PREFIX/lib/raftberry/BUILD, where BUILD is a hash of what the executable holds. A copy in
 * another place does not, because an upgrade of the package would delete the folder while the copy runs.
 *
 * Invariant: a folder gets that name only when all its files are on the disk, and is used only if it still has them
 * all and only root can change them. Otherwise the executable unpacks into memory. */
#define _GNU_SOURCE
#include "installed_folder.h"

#include <dirent.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "pyi_archive.h"
#include "pyi_launch.h"
#include "pyi_path.h"
#include "pyi_utils.h"

#define EXECUTABLE "/bin/raftberry"
#define BUILD_OPTION "pyi-build-id " /* written by raftberry.spec */
#define BUILD_DIGITS 16
#define PARTIAL "partial"
#define HOME_VARIABLE "_PYI_APPLICATION_HOME_DIR"

#define FOR_EACH_ENTRY(entry, archive) \
    for (const struct TOC_ENTRY *entry = (archive)->toc; entry < (archive)->toc_end; \
         entry = pyi_archive_next_toc_entry(archive, entry))

struct place {
    char parent[PYI_PATH_MAX]; /* PREFIX/lib/raftberry */
    char folder[PYI_PATH_MAX];
};

/* Find the folder's path. Return false if this executable is in no PREFIX/bin. */
static bool locate(const struct PYI_CONTEXT *context, struct place *place)
{
    const char *path = context->executable_filename;
    int prefix_length = (int)strlen(path) - (int)strlen(EXECUTABLE);
    if (prefix_length < 0 || strcmp(path + prefix_length, EXECUTABLE) != 0 ||
        snprintf(place->parent, PYI_PATH_MAX, "%.*s/lib/raftberry", prefix_length, path) >= PYI_PATH_MAX) {
        return false;
    }
    FOR_EACH_ENTRY(entry, context->archive) {
        if (entry->typecode == ARCHIVE_ITEM_RUNTIME_OPTION && strncmp(entry->name, BUILD_OPTION, strlen(BUILD_OPTION)) == 0) {
            return pyi_path_join(place->folder, place->parent, entry->name + strlen(BUILD_OPTION)) != NULL;
        }
    }
    return false;
}

static bool is_protected(const struct stat *status)
{
    return status->st_uid == 0 && (status->st_mode & (S_IWGRP | S_IWOTH)) == 0;
}

static bool is_protected_folder(const char *path)
{
    struct stat status;
    return lstat(path, &status) == 0 && S_ISDIR(status.st_mode) && is_protected(&status);
}

/* Compare sizes, not contents: to read 50 MB at each start would cost what the folder saves. */
static bool is_usable(const struct ARCHIVE *archive, const struct place *place)
{
    if (!is_protected_folder(place->parent) || !is_protected_folder(place->folder)) {
        return false;
    }
    FOR_EACH_ENTRY(entry, archive) {
        bool is_link = entry->typecode == ARCHIVE_ITEM_SYMLINK;
        if (!is_link && entry->typecode != ARCHIVE_ITEM_BINARY && entry->typecode != ARCHIVE_ITEM_DATA) {
            continue;
        }
        char path[PYI_PATH_MAX];
        struct stat status;
        if (pyi_path_join(path, place->folder, entry->name) == NULL || stat(path, &status) != 0 ||
            !is_protected(&status) || (!is_link && status.st_size != entry->uncompressed_length)) {
            return false;
        }
    }
    return true;
}

bool installed_folder_use(struct PYI_CONTEXT *context)
{
    struct place place;
    if (!locate(context, &place)) {
        return false;
    }
    if (context->process_level == PYI_PROCESS_LEVEL_PARENT) {
        if (!is_usable(context->archive, &place) || pyi_setenv(HOME_VARIABLE, place.folder) != 0) {
            return false;
        }
    } else {
        /* The parent has decided. */
        const char *inherited = getenv(HOME_VARIABLE);
        if (inherited == NULL || strcmp(inherited, place.folder) != 0) {
            return false;
        }
    }
    strcpy(context->application_home_dir, place.folder);
    return true;
}

bool installed_folder_inherits_other_build(const struct PYI_CONTEXT *context)
{
    struct place place;
    const char *inherited = getenv(HOME_VARIABLE);
    return inherited != NULL && locate(context, &place) && strncmp(inherited, place.parent, strlen(place.parent)) == 0 &&
        strcmp(inherited, place.folder) != 0;
}

/* The bootloader extracts files for their owner alone. */
static int make_readable(const char *path, const struct stat *status, int kind, struct FTW *position)
{
    return kind == FTW_SL ? 0 : chmod(path, status->st_mode & S_IXUSR ? 0755 : 0644);
}

static bool flush_filesystem(const char *folder)
{
    int descriptor = open(folder, O_RDONLY | O_DIRECTORY);
    bool is_flushed = descriptor >= 0 && syncfs(descriptor) == 0;
    close(descriptor);
    return is_flushed;
}

static bool is_ours(const char *name)
{
    bool is_build = strlen(name) == BUILD_DIGITS && strspn(name, "0123456789abcdef") == BUILD_DIGITS;
    return is_build || strcmp(name, PARTIAL) == 0 || strcmp(name, ".") == 0 || strcmp(name, "..") == 0;
}

/* At another PREFIX than the package's, lib/raftberry may be somebody's sources, or a node's data. */
static bool has_other_files(const char *parent)
{
    DIR *listing = opendir(parent);
    if (listing == NULL) {
        return false;
    }
    const struct dirent *entry;
    do {
        entry = readdir(listing);
    } while (entry != NULL && is_ours(entry->d_name));
    bool is_found = entry != NULL;
    closedir(listing);
    return is_found;
}

int installed_folder_make(struct PYI_CONTEXT *context)
{
    struct place place;
    char *partial = context->application_home_dir;
    if (geteuid() != 0 || !locate(context, &place) || pyi_path_join(partial, place.parent, PARTIAL) == NULL) {
        fputs("raftberry: --unpack needs root, and an executable at PREFIX" EXECUTABLE "\n", stderr);
        return 2;
    }
    /* A node may be running from it. */
    if (is_usable(context->archive, &place)) {
        return 0;
    }
    if (has_other_files(place.parent)) {
        fprintf(stderr, "raftberry: %s holds other files, so nothing was unpacked. Move them away.\n", place.parent);
        return 1;
    }
    pyi_recursive_rmdir(place.parent);
    umask(077);
    /* The last flush: after a power cut, dpkg may know that it is done, and would not unpack again. */
    if (mkdir(place.parent, 0700) == 0 && mkdir(partial, 0700) == 0 && pyi_launch_extract_files_from_archive(context) == 0 &&
        nftw(place.parent, make_readable, 16, FTW_PHYS) == 0 && flush_filesystem(partial) &&
        rename(partial, place.folder) == 0 && flush_filesystem(place.folder)) {
        if (is_usable(context->archive, &place)) {
            return 0;
        }
    } else {
        perror(place.parent);
    }
    pyi_recursive_rmdir(place.parent);
    return 1;
}
