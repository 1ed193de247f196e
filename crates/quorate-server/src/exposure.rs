//! The warning about a metadata log that other users of the machine can read.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_storage::LOG_DIR;
use quorate_storage::checkpoint::BOOTSTRAP_FILE;

const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;

/// Returns the warning, with the command that ends it. The command leaves `data_dir` alone: the node
/// may reach a mounted volume only as one of the others.
pub(crate) fn warning(data_dir: &Path) -> Option<String> {
    let (log_dir, bootstrap) = (data_dir.join(LOG_DIR), data_dir.join(BOOTSTRAP_FILE));
    let has_records = |name: &str| name.contains(".log") || name.contains(".checkpoint");
    let mut files = fs::read_dir(&log_dir).into_iter().flatten().flatten();
    let is_open = files
        .any(|it| has_records(&it.file_name().to_string_lossy()) && others_can_read(&it.path()));
    let open = [is_open.then_some(&log_dir), Some(&bootstrap).filter(|it| others_can_read(it))];
    let quote = |path: &Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        format!(" '{}'", path.display().to_string().replace('\'', r"'\''"))
    };
    let paths: String = open.into_iter().flatten().map(|path| quote(path)).collect();
    (!paths.is_empty()).then(|| {
        format!(
            "other users can read the metadata log, which can hold SCRAM keys and passwords; run: \
             chmod o-rwx{paths}"
        )
    })
}

/// The names of the files are predictable, so a directory need not be listable.
fn others_can_read(file: &Path) -> bool {
    let has =
        |path: &Path, bit| fs::metadata(path).is_ok_and(|it| it.permissions().mode() & bit != 0);
    has(file, OTHERS_READ)
        && fs::canonicalize(file)
            .is_ok_and(|file| file.ancestors().skip(1).all(|dir| has(dir, OTHERS_SEARCH)))
}
