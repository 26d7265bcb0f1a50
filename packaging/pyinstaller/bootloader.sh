# bootloader.sh SOURCE: builds PyInstaller's bootloader in the folder SOURCE, as SOURCE/run, with the interpreter inside.
# Debian optimises only its static libpython by profile. That one is not position-independent, so it cannot be loaded.
set -euo pipefail
recipe=$(dirname "$(realpath "$0")")
cd "$1"
patch --strip=1 --fuzz=0 --forward --batch --quiet <"$recipe/bootloader.patch"
cp "$recipe"/installed_folder.[ch] src/
CFLAGS="-fstack-protector-strong" python3 waf configure build_release >log 2>&1 || { cat log >&2; exit 1; }
# --whole-archive, --export-dynamic: the bootloader and the extension modules look Python's functions up by name.
# libexpat.a: a minimal Debian has no libexpat, and a copy inside the executable would be unpacked too late.
gcc -no-pie -s -o run build/release/src/*.o \
  -Wl,--whole-archive /usr/lib/python3.11/config-3.11-*/libpython3.11.a -Wl,--no-whole-archive \
  -Wl,--export-dynamic,-O1,-z,relro,-z,now,-z,noexecstack -l:libexpat.a -lz -lm
