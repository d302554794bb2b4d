//! What an expression can use: variables, functions and object types.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::declared::{DeclaredType, Field, Shape};
use super::functions::{CallCosts, CallValidator, Function, Library};
use super::syntax::macros::Macro;
use super::types::Type;

/// The variables, functions and object types that expressions can use. Clones share the functions.
#[derive(Clone)]
pub struct Environment {
    pub(crate) functions: Arc<HashMap<String, Arc<Function>>>,
    pub(crate) validators: Arc<Vec<CallValidator>>,
    pub(crate) types: Arc<HashMap<String, Type>>,
    pub(crate) macros: Arc<Vec<Macro>>,
    pub(crate) variables: BTreeMap<String, Variable>,
    pub(crate) objects: HashMap<Arc<str>, ObjectType>,
    pub(crate) costs: CallCosts,
    /// Whether expressions may construct `Object{…}` and `JSONPatch{…}`, as those of a MutatingAdmissionPolicy do.
    pub(crate) patches: bool,
}

/// A declared variable.
#[derive(Clone, Debug)]
pub struct Variable {
    /// The variable's type.
    pub declared: Arc<DeclaredType>,
    /// The variable's index among the values that are passed to an evaluation.
    pub slot: usize,
}

/// A declared object type.
#[derive(Clone, Debug)]
pub(crate) struct ObjectType {
    /// The type's fields and limits.
    pub declared: Arc<DeclaredType>,
    /// Whether expressions can construct a value of the type, as in `Object{spec: …}`.
    pub constructible: bool,
}

impl Environment {
    /// An environment with the standard functions and those of `libraries`, without variables.
    pub fn new(libraries: Vec<Library>, costs: CallCosts) -> Self {
        let libraries = std::iter::once(super::standard::library()).chain(libraries);
        let mut functions: HashMap<String, Function> = HashMap::new();
        let mut types = HashMap::new();
        let mut validators = Vec::new();
        let mut macros = super::syntax::macros::STANDARD.to_vec();

        // Merge the libraries. If several declare a function, it gets the overloads of all, and the first with each ID
        // wins.
        for library in libraries {
            for function in library.functions {
                match functions.get_mut(&*function.name) {
                    Some(known) => {
                        for overload in function.overloads {
                            if !known.overloads.iter().any(|candidate| candidate.id == overload.id) {
                                known.overloads.push(overload);
                            }
                        }
                    }
                    None => {
                        functions.insert(function.name.to_string(), function);
                    }
                }
            }
            for declared in library.types {
                types.insert(declared.name().to_owned(), declared);
            }
            validators.extend(library.validators);
            macros.extend(library.macros);
        }

        Self {
            functions: Arc::new(
                functions.into_iter().map(|(name, function)| (name, Arc::new(function))).collect(),
            ),
            validators: Arc::new(validators),
            types: Arc::new(types),
            macros: Arc::new(macros),
            variables: BTreeMap::new(),
            objects: HashMap::new(),
            costs,
            patches: false,
        }
    }

    /// Declares a variable and the object types inside its type. Returns its slot: its index among the values that are
    /// passed to an evaluation.
    ///
    /// A variable that is declared again keeps its slot.
    pub fn declare(&mut self, name: &str, declared: Arc<DeclaredType>) -> usize {
        let slot = self.variables.get(name).map_or(self.variables.len(), |known| known.slot);
        self.declare_objects(&declared);
        self.variables.insert(name.to_owned(), Variable { declared, slot });
        slot
    }

    /// Declares a variable of a type that has no schema, and returns its index among the values that are passed to an
    /// evaluation.
    pub fn declare_type(&mut self, name: &str, cel: Type) -> usize {
        self.declare(name, Arc::new(DeclaredType { cel, ..DeclaredType::DYN }))
    }

    /// Declares the object types inside `declared`.
    pub(crate) fn declare_objects(&mut self, declared: &Arc<DeclaredType>) {
        match &declared.shape {
            Shape::Object(fields) => {
                if let Type::Object(name) = &declared.cel {
                    let object = ObjectType { declared: declared.clone(), constructible: false };
                    if self.objects.insert(name.clone(), object).is_some() {
                        return;
                    }
                }
                for field in fields.iter() {
                    self.declare_objects(&field.declared);
                }
            }
            Shape::List { element, .. } | Shape::Map { element } => self.declare_objects(element),
            Shape::Dyn | Shape::Scalar(_) => {}
        }
    }

    /// Returns the libraries' compile-time checks of calls with literal arguments.
    pub fn validators(&self) -> &[CallValidator] {
        &self.validators
    }

    /// Looks up a type that a library declares or that is built into CEL.
    pub(crate) fn type_named(&self, name: &str) -> Option<Type> {
        if let Some(declared) = self.types.get(name) {
            return Some(declared.clone());
        }
        Some(match name {
            "bool" => Type::Bool,
            "bytes" => Type::Bytes,
            "double" => Type::Double,
            "google.protobuf.Duration" => Type::Duration,
            "int" => Type::Int,
            "list" => Type::list(Type::Dyn),
            "map" => Type::map(Type::Dyn, Type::Dyn),
            "null_type" => Type::Null,
            "optional_type" => Type::optional(Type::Dyn),
            "string" => Type::String,
            "google.protobuf.Timestamp" => Type::Timestamp,
            "type" => Type::Type(None),
            "uint" => Type::Uint,
            _ => return None,
        })
    }

    /// Whether `name` is a type with which a mutating policy writes patches, such as `Object` or `JSONPatch`, and this
    /// environment allows those.
    pub(crate) fn is_patch_type(&self, name: &str) -> bool {
        self.patches && super::patches::is_patch_type(name)
    }

    /// Whether expressions can construct an object of the type called `name`.
    pub(crate) fn can_construct(&self, name: &str) -> bool {
        self.is_patch_type(name) || self.objects.get(name).is_some_and(|object| object.constructible)
    }

    /// Looks up a field of an object type by its name in expressions.
    pub fn field<'d>(&self, declared: &'d DeclaredType, name: &str) -> Option<&'d Field> {
        declared.field(name)
    }

    /// Returns the table of call costs by function name.
    pub fn costs(&self) -> CallCosts {
        self.costs
    }

    /// The function called `name`.
    pub fn function(&self, name: &str) -> Option<&Arc<Function>> {
        self.functions.get(name)
    }
}
