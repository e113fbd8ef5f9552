//! Data that the first release wrote still opens.

use std::path::PathBuf;

use testbed::scenario::released;

fn files() -> PathBuf {
    testbed::shell::root().join("testbed/tests/released/075d6b6")
}

#[test]
fn cluster_starts_on_the_data_directory_of_the_first_release() {
    released::open_data_directory(&files());
}

#[test]
fn cluster_restores_the_backup_and_imports_the_export_of_the_first_release() {
    released::open_backup_and_export(&files());
}
